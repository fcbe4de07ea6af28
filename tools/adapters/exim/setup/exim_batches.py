# SPDX-License-Identifier: MIT
"""Which recipients Exim sends in one connection. No expansion yields max_rcpt, or the multi_domain that ours replaces, so 'on'
writes them into macros."""
from __future__ import annotations

import re
from collections.abc import Iterable

from mailserver import enforced_limits

MACRO = "Slotshare_largest"
BATCH_MACRO = "Slotshare_batch"
SIZE_MACRO = "SLOTSHARE_MAX_RCPT"
DEFAULT = 100  # of max_rcpt
OPTIONAL = "authenticated_sender", "remote_sort_domains"  # our parts set these only if a macro says that they are free
# For each router that looks up MX hosts: slotshare.main keeps the domains of such a message apart.
MARK_DIRECT = "set = r_slotshare = ${acl{accept set acl_c_slotshare_direct = $pid}}"


def definition(statements: Iterable[str]) -> str:
    """Return the macro for a configuration. It is 0 if some max_rcpt is unlimited, or is no plain number."""
    sizes = [DEFAULT]
    for text in statements:
        if "max_rcpt" in text:
            plain = re.fullmatch(r"max_rcpt\s*=\s*([1-9]\d{0,5})", text)
            sizes.append(int(plain[1]) if plain else 0)
    return f"{MACRO}='{0 if 0 in sizes else max(sizes)}'"


def plain_size(text: str) -> int | None:
    """Return the number of a statement that sets max_rcpt or SIZE_MACRO; None: it is another one, or has no plain number."""
    found = re.fullmatch(rf"(?:max_rcpt|{SIZE_MACRO})\s*=\s*(\d{{1,9}})", text)
    return int(found[1]) if found else None


def lowered(text: str, size: int) -> str:
    """Return a statement with at most this size. To Exim, 0 is unlimited. A size of 0 changes nothing."""
    own = plain_size(text)
    return f"{text.partition('=')[0].strip()} = {size}" if size and own is not None and not 0 < own <= size else text


def has_own_size(statements: list[str]) -> bool:
    return mentions(statements, "max_rcpt") or mentions(statements, SIZE_MACRO)


def may_add_size(transport: list[str], statements: list[str]) -> bool:
    """Return whether this transport certainly has no max_rcpt, while others have. Exim refuses an option that is set twice."""
    is_in_macro = any(mentions([text], "max_rcpt") and not text.startswith("max_rcpt") for text in statements)
    is_open = not mentions(transport, "max_rcpt") and not any(text.startswith(".include") for text in transport)
    return is_open and not is_in_macro and not mentions(statements, SIZE_MACRO)


def certain_size(transport: list[str]) -> int | None:
    """Return the max_rcpt of a transport, unless that depends on a condition."""
    depth = 0
    for text in transport:
        depth += text.startswith((".ifdef", ".ifndef")) - text.startswith(".endif")
        if depth == 0 and text.startswith("max_rcpt"):
            return plain_size(text)
    return None


def announcement(size: int | None) -> list[str]:
    """Return the lines before a transport that tell the service its size. Otherwise each batch counts as the largest of any."""
    return [f".ifdef {BATCH_MACRO}", f"{BATCH_MACRO} ==" + (f" max_rcpt={size}" if size else ""), ".endif # slotshare"]


def splitting(size: int) -> list[str]:
    """Return the lines that give all transports a size. Exim refuses a second definition, so ours yields to the operator's."""
    return [f".ifndef {SIZE_MACRO}", f"{SIZE_MACRO} = {size}", ".endif # slotshare"] if size else []


def looks_up_mx_hosts(router: dict[str, str]) -> bool:
    return router["driver"] == "dnslookup" and not router.get("verify_only")


def is_relay(router: dict[str, str]) -> bool:
    """Return whether it sends any remote domain to the same hosts. It can have a condition."""
    data = router.get("route_data", "")
    has_one_route = re.match(r"\*\s", router.get("route_list", "")) or (data and not re.search(r"\$\{?domain", data))
    return bool(has_one_route) and all(re.fullmatch(r"\*?|!.*", item.strip()) for item in router.get("domains", "").split(":"))


def has_relay(routers: dict[str, dict[str, str]]) -> bool:
    return any(map(is_relay, routers.values())) or not any(map(looks_up_mx_hosts, routers.values()))


def mentions(statements: list[str], option: str) -> bool:
    """A macro can set an option, too."""
    return any(re.search(rf"(?<![$\w]){option}\s*=", text) for text in statements)


def counting(statements: list[str]) -> list[str]:
    """Return the macro that counts each message of a connection, unless its option is in use."""
    return [] if mentions(statements, "authenticated_sender") else ["Slotshare_each_mail='yes'"]


def grouping(statements: list[str]) -> list[str]:
    """Return the macro that lets domains share a message, unless some transport keeps them apart, or its options are in use."""
    own = [text for text in statements if re.match(r"(hide\s+)?(not?_)?multi_domain\b", text)]
    if not all(re.fullmatch(r"multi_domain(\s*=\s*(true|yes))?", text) for text in own):
        return []
    return [] if any(mentions(statements, option) for option in OPTIONAL) else ["Slotshare_grouped='yes'"]


def splitting_advice(config: str, is_grouped: bool) -> list[str]:
    """Say why a smarthost gets more messages than Exim alone would send it."""
    if not is_grouped:
        return ["a smarthost gets a separate message for each domain of the recipients: see 'Several domains in one message' in "
                "docs/reference/exim.md"]

    sections = [limit["section"] for limit in enforced_limits(config) if limit["domains"]]
    if not sections:
        return []
    others = f" and {len(sections) - 1} more" if len(sections) > 1 else ""
    return [f"the smarthost gets a separate message for each domain under {sections[0]}{others}. If it counts messages, allow for these"]


def counting_advice(transports: dict[str, dict[str, str]]) -> list[str]:
    """Name a transport that asks the service, but not before each message."""
    return [f"the transport {name} can exceed a message_rate if a receiver takes only some recipients at once: run 'slotshare exim on' "
            "after an upgrade, or see authenticated_sender in docs/reference/exim.md"
            for name, options in transports.items()
            if "readsocket" in options["event_action"] and "event=further" not in options.get("authenticated_sender", "")][:1]


def problems(transports: dict[str, dict[str, str]]) -> list[str]:
    """Compare max_rcpt with the macro, which Exim shows within event_action unless the operator's macros replace it."""
    return [f"max_rcpt of the transport {name} has changed, so limits count too few recipients: run 'slotshare exim on'"
            for name, options in transports.items()
            if (known := re.search(r"max_rcpt=([1-9]\d*)", options["event_action"])
                or re.search(r"max_rcpt=\S*'([1-9]\d*)'", options["event_action"]))
            and not 0 < int(options["max_rcpt"]) <= int(known[1])]
