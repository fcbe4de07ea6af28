# SPDX-License-Identifier: MIT
# Two Postfixes on one host, which count their connections together: docker compose up -d
# The folder "limits" beside this file has slotshare.ini.
services:
  postfix1: &postfix
    image: slotshare-postfix
    build: {context: ../.., dockerfile: tools/containers/Containerfile, target: postfix}
    hostname: mail1.example.org
    restart: always
    volumes:
      - ./limits:/etc/slotshare:ro
      - slotshare:/run/slotshare      # in every container that sends mail
      - state:/var/lib/slotshare      # what was sent under a daily limit
      - queue1:/var/spool/postfix
  postfix2:
    <<: *postfix
    hostname: mail2.example.org
    volumes:
      - ./limits:/etc/slotshare:ro
      - slotshare:/run/slotshare
      - state:/var/lib/slotshare
      - queue2:/var/spool/postfix
  # Only for a cluster of several hosts: docker compose --profile cluster up -d
  bridge:
    image: slotshare
    build: {context: ../.., dockerfile: tools/containers/Containerfile, target: bridge}
    profiles: [cluster]
    network_mode: host                # the other hosts reach its port, and its name is that of this host
    restart: always
    read_only: true
    cap_drop: [ALL]
    volumes:
      - ./limits:/etc/slotshare:ro
      - slotshare:/run/slotshare
      - state:/var/lib/slotshare
volumes:
  slotshare:
    driver_opts: {type: tmpfs, device: tmpfs, o: "gid=7946,mode=2770"}
  queue1:
  queue2:
  state:
