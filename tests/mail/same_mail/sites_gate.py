# SPDX-License-Identifier: MIT
"""Hosts whose programs send through the gate. Besides the mail, the programs that fail must be the same."""

import signal

from kit.trials.trial import site, to

GATE = ("gate",)
BOTH = (*GATE, "gate-frameworks")
RELAY = "relay.example"
NOBODY = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")
IN_CONTAINER = ("nsenter", "--net=/run/container")
CONTAINER = """touch /run/container; unshare --net=/run/container true; echo 1 >/proc/sys/net/ipv4/ip_forward
    ip link add veth0 up type veth peer name eth0 netns /run/container
    nsenter --net=/run/container sh -ec 'ip address add 172.17.0.2/24 dev eth0; ip link set eth0 up
        ip route add default via 172.17.0.1'
    """
BRIDGE = "ip link add docker0 up type bridge; ip address add 172.17.0.1/24 dev docker0; ip link set veth0 master docker0\n"


def chain(kind, hook, priority, rule):
    return f"nft 'table inet site {{ chain {hook} {{ type {kind} hook {hook} priority {priority}; {rule}; }}; }}'\n"


def relay(t, **behaviour):
    t.limit(host=RELAY, connections=2)
    return t.receiver(RELAY, **{"message_s": 0.3, **behaviour})


def finish(t):
    t.finish()
    t.facts["programs that failed"] = [identity for server in t.servers for identity in server.failed()]


def send_with_all(t, count, except_for="", **options):
    for client in (client for client in t.server_class.clients if client != except_for):
        t.send(to("far.example", count), host=RELAY, client=client, **options)
        finish(t)


@site(*BOTH, short=GATE)
def clients(t):
    """Four copies of each program send at once."""
    relay(t)
    t.start()
    send_with_all(t, 4)


@site(*GATE, short=GATE)
def full_limit(t):
    """Mail without a limit passes programs that wait for a slot."""
    full = relay(t)
    t.receiver("free.example")
    t.start()
    full.flowing.clear()
    t.send(to("far.example", 4), host=RELAY)
    t.until("the slots are taken", lambda: len(t.ledger.messages) >= 2)
    t.until_arrived(t.send(to("far.example", 2), host="free.example"), "mail without a limit has arrived")
    full.flowing.set()
    finish(t)


@site(*BOTH)
def ipv6_refused(t):
    """The relay refuses connections over IPv6, so programs fall back to IPv4."""
    relay(t)
    t.address(RELAY, ipv6=True)
    t.start(ipv6=True)
    send_with_all(t, 3)


@site(*BOTH)
def dual_stack(t):
    """The relay has both address families. A wait for a slot does not make a program change to the other one."""
    relay(t, ipv6=True, message_s=1)
    t.start(ipv6=True)
    send_with_all(t, 4, except_for="nodemailer")  # which chooses an address at random


@site(*BOTH)
def dual_stack_by_binding(t):
    """The same with a limit for each sending address, so that IPv4 has free slots while programs wait for IPv6."""
    t.receiver(RELAY, ipv6=True, message_s=1)
    t.limit(host=RELAY, scope=False, per="binding", connections=2)
    t.start(ipv6=True)
    send_with_all(t, 4, except_for="nodemailer")


@site(*BOTH)
def ipv6_dropped(t):
    """SYNs over IPv6 get no answer. Thirty programs with happy eyeballs all get through within the default --wait."""
    relay(t)
    t.drop_syns(t.address(RELAY, ipv6=True))
    t.start(ipv6=True, gate=("--wait", "25"))
    t.send(to("far.example", 30), host=RELAY, client="go" if "go" in t.server_class.clients else "curl")
    finish(t)


@site(*GATE)
def quota_without_ipv6(t):
    """The relay refuses IPv6. Those attempts use up none of a quota that just fits the mail."""
    count, window = 6, 15
    t.receiver(RELAY, tls="none")
    t.address(RELAY, ipv6=True)
    t.limit(host=RELAY, messages=(count, window))
    t.start(ipv6=True)
    t.send(to("far.example", count), host=RELAY)
    finish(t)
    t.require(t.ledger.messages[-1].latest - t.ledger.messages[0].latest < window, "the mail needed more than one quota")


@site(*BOTH)
def ufw(t):
    """ufw denies all outgoing traffic but DNS and port 587."""
    relay(t, port=587)
    t.receiver("other.example")
    t.start(script="ufw default deny outgoing; ufw allow out 53; ufw allow out 587/tcp; ufw reject out 25/tcp\n"
                   "ufw logging off; ufw --force enable")
    t.send(to("far.example", 1), host="other.example")
    send_with_all(t, 3, port=587)


@site(*BOTH)
def forbidden_user(t):
    """The firewall lets only root connect to port 25."""
    relay(t)
    t.start(script=chain("filter", "output", 0, "tcp dport 25 meta skuid != 0 reject with tcp reset"))
    t.send(to("far.example", 4), host=RELAY)
    send_with_all(t, 1, wrapper=NOBODY)


@site(*BOTH)
def address_by_user(t):
    """One user's mail leaves from another address, by policy routing."""
    relay(t)
    t.start(script="ip route add default via {net}.1 src {net}.5 table 5; ip rule add uidrange 65534-65534 table 5")
    t.send(to("far.example", 3), host=RELAY)
    send_with_all(t, 3, wrapper=NOBODY)


@site(*GATE)
def snat_by_user(t):
    """One user's mail leaves from another address, by SNAT."""
    relay(t)
    t.start(script=chain("nat", "postrouting", 100, "oif eth0 meta skuid 65534 snat ip to {net}.6"))
    t.send(to("far.example", 3), host=RELAY, wrapper=NOBODY, client="curl")
    t.send(to("far.example", 3), host=RELAY)
    finish(t)


@site(*GATE)
def marked_mail(t):
    """The firewall gives all mail the mark 25."""
    relay(t)
    t.start(script=chain("route", "output", -150, "tcp dport 25 meta mark set 25"))
    t.send(to("far.example", 6), host=RELAY)
    finish(t)


def from_container(t, script):
    t.start(script=CONTAINER + script)
    t.send(to("far.example", 4), host=RELAY)
    send_with_all(t, 4, wrapper=IN_CONTAINER)


@site(*BOTH)
def container_snat(t):
    """A container on a bridge has a public address of its own."""
    relay(t)
    from_container(t, BRIDGE + chain("nat", "postrouting", 100, "oif eth0 ip saddr 172.17.0.2 snat ip to {net}.7"))


@site(*GATE)
def container_binding(t):
    """A container and its host leave from one address, and the limit is for each sending address."""
    t.receiver(RELAY, message_s=1)
    t.limit(host=RELAY, scope=False, per="binding", connections=2)
    from_container(t, BRIDGE + chain("nat", "postrouting", 100, "oif eth0 ip saddr 172.17.0.2 masquerade"))


@site(*GATE)
def routed_container(t):
    """The host's end of a container's veth has no address, as with Calico."""
    relay(t)
    from_container(t, """ip link set veth0 address ee:ee:ee:ee:ee:ee; ip route add 172.17.0.2 dev veth0
        nsenter --net=/run/container ip neighbour add 172.17.0.1 lladdr ee:ee:ee:ee:ee:ee dev eth0
        """ + chain("nat", "postrouting", 100, "oif eth0 ip saddr 172.17.0.2 masquerade"))


@site(*GATE)
def alias_of_limited_host(t):
    """Programs use a CNAME of a host that a pattern limits."""
    t.receiver("m6.provider.example", message_s=0.5)
    t.dns.aliases[RELAY] = "m6.provider.example"
    t.limit(host="*.provider.example", connections=2)
    t.start()
    t.send(to("far.example", 6), host=RELAY)
    finish(t)


@site(*GATE)
def message_rate(t):
    """A rate of messages, one in each connection."""
    t.receiver(RELAY, tls="none")
    t.limit(host=RELAY, messages=(3, 4))
    t.start()
    t.send(to("far.example", 9), host=RELAY)
    finish(t)


@site(*GATE)
def long_sessions(t):
    """Two programs each send five large messages in one session, under a rate of messages, over IPv6."""
    t.receiver(RELAY, tls="none", ipv6=True)
    t.limit(host=RELAY, connections=2, messages=(3, 4))
    t.start(ipv6=True)
    for _ in range(2):
        t.send(to("far.example", 5), host=RELAY, client="session")
    finish(t)


@site(*GATE)
def firewall_reloaded(t):
    """The operator replaces all rules, which include a stateful filter, while programs send and wait."""
    rules = chain("filter", "input", 0, "policy drop; ct state established,related accept; iif lo accept")
    relay(t, message_s=3)
    t.start(script=rules)
    t.send(to("far.example", 6), host=RELAY)
    t.until("the slots are taken", lambda: len(t.ledger.messages) >= 2)
    for server in t.servers:
        server.host.run("sh", "-ec", "nft flush ruleset\n" + rules)
    finish(t)


def interrupted(t, number):
    receiver = relay(t)
    t.start()
    receiver.message_s = 13
    t.send(to("far.example", 4), host=RELAY)
    t.until("the slots are taken", lambda: len(t.ledger.messages) >= 2)
    t.each("stop_gate", number)
    receiver.message_s = 0.3
    finish(t)


@site(*GATE)
def gate_restarted(t):
    """The gate restarts while the receiver checks two messages, and two programs wait."""
    interrupted(t, signal.SIGHUP)


@site(*GATE)
def gate_killed(t):
    """The gate is killed while the receiver checks two messages, and two programs wait."""
    interrupted(t, signal.SIGKILL)
