# Input for `promtool test rules`: each alert of docs/monitoring fires when it should, and not before.
rule_files: [slotshare.rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    name: one alert for an entry that two nodes have, and none for a note
    input_series:
      - series: 'slotshare_trouble_seconds{instance="mta1", kind="down", level="warning", member="mta5", what="mta5 is down", advice="start it; or", command="remove"}'
        values: _x9 0+60x20
      - series: 'slotshare_trouble_seconds{instance="mta2", kind="down", level="warning", member="mta5", what="mta5 is down", advice="start it; or", command="remove"}'
        values: _x9 1+60x20
      - series: 'slotshare_trouble_seconds{instance="mta2", kind="drained", level="note", member="mta2"}'
        values: 0x30
    alert_rule_test:
      - {eval_time: 10m, alertname: SlotshareTrouble}
      - eval_time: 20m
        alertname: SlotshareTrouble
        exp_alerts:
          - exp_labels: {severity: warning, level: warning, kind: down, member: mta5, what: mta5 is down,
                         advice: start it; or, command: remove}
            exp_annotations:
              runbook: "/usr/share/doc/slotshare/docs/runbook.md#down"
              summary: mta5 is down
              description: "Start mta5. What to do: sudo slotshare status"

  - interval: 1m
    name: a limit that refuses connections now and then, but is full in no sample; and one that refused once
    input_series:
      - series: slotshare_counter_refusals_total{instance="mta1", counter="host:a"}
        values: 0 0 0 1 1 1 1 2 2 2 3 3 3 3 4 4 4 4 5 5 5 5 6 6 6 6 7 7 7 7 8
      - series: slotshare_counter_limit{instance="mta1", counter="host:a"}
        values: 5x30
      - series: slotshare_counter_refusals_total{instance="mta1", counter="host:b"}
        values: 0x9 9x20
      - series: slotshare_counter_limit{instance="mta1", counter="host:b"}
        values: 5x30
    alert_rule_test:
      - {eval_time: 10m, alertname: SlotshareLimitFull}
      - eval_time: 25m
        alertname: SlotshareLimitFull
        exp_alerts:
          - exp_labels: {severity: info, counter: "host:a"}
            exp_annotations:
              runbook: "/usr/share/doc/slotshare/docs/runbook.md#slotsharelimitfull"
              summary: host:a has refused connections for 10 minutes, so mail waits
              description: "To see why, run on any host: slotshare explain 'host:a'"

  - interval: 1m
    name: a limit that is full on two nodes; and one with room, whose slots move
    input_series:
      - {series: 'slotshare_counter_refusals_total{instance="mta1", counter="host:a"}', values: 0+9x30}
      - {series: 'slotshare_counter_limit{instance="mta1", counter="host:a"}', values: 20x30}
      - {series: 'slotshare_counter_cluster_in_use{instance="mta1", counter="host:a"}', values: 20x30}
      - {series: 'slotshare_counter_refusals_total{instance="mta2", counter="host:a"}', values: 0+9x30}
      - {series: 'slotshare_counter_limit{instance="mta2", counter="host:a"}', values: 20x30}
      - {series: 'slotshare_counter_cluster_in_use{instance="mta2", counter="host:a"}', values: 20x30}
      - {series: 'slotshare_counter_refusals_total{instance="mta1", counter="host:b"}', values: 0+9x30}
      - {series: 'slotshare_counter_limit{instance="mta1", counter="host:b"}', values: 20x30}
      - {series: 'slotshare_counter_cluster_in_use{instance="mta1", counter="host:b"}', values: 6x30}
    alert_rule_test:
      - eval_time: 25m
        alertname: SlotshareLimitFull
        exp_alerts:
          - exp_labels: {severity: info, counter: "host:a"}
            exp_annotations:
              runbook: "/usr/share/doc/slotshare/docs/runbook.md#slotsharelimitfull"
              summary: host:a has refused connections for 10 minutes, so mail waits
              description: "To see why, run on any host: slotshare explain 'host:a'"

  - interval: 1m
    name: overrides and drains
    input_series:
      - series: slotshare_counter_lowered{instance="mta1", counter="host:a"}
        values: 0x29 1x1600
      - series: slotshare_drained{instance="mta1"}
        values: 0x29 1x1600
      - series: 'slotshare_trouble_seconds{instance="mta1",kind="pause",level="note",what="PAUSED: --all-mail"}'
        values: 0x1600
    alert_rule_test:
      - {eval_time: 12h, alertname: SlotsharePaused}
      - eval_time: 25h
        alertname: SlotsharePaused
        exp_alerts:
          - exp_labels: {severity: info, what: "PAUSED: --all-mail"}
            exp_annotations:
              runbook: "/usr/share/doc/slotshare/docs/runbook.md#slotsharepaused"
              summary: "PAUSED: --all-mail, for a day"
              description: "Paused mail can bounce. Who did that, and how to end it: slotshare status"
      - {eval_time: 30m, alertname: SlotshareLimitLowered}
      - {eval_time: 25h, alertname: SlotshareLimitLowered}
      - {eval_time: 12h, alertname: SlotshareDrained}
      - eval_time: 2h
        alertname: SlotshareLimitLowered
        exp_alerts:
          - exp_labels: {severity: info, counter: "host:a"}
            exp_annotations:
              runbook: "/usr/share/doc/slotshare/docs/runbook.md#slotsharelimitlowered"
              summary: The limit of host:a has been lower for an hour, because its receiver refused connections
              description: "The reply of the receiver: slotshare override list"
      - eval_time: 25h
        alertname: SlotshareDrained
        exp_alerts:
          - exp_labels: {severity: info, instance: mta1}
            exp_annotations:
              runbook: "/usr/share/doc/slotshare/docs/runbook.md#slotsharedrained"
              summary: mta1 has been drained for a day, and gets no new slots
              description: "If that was forgotten: slotshare resume"

  - interval: 1m
    name: a name with quotes stays one word of the command
    input_series:
      - {series: 'slotshare_counter_refusals_total{counter="host:a''`b`"}', values: 0+9x30}
      - {series: 'slotshare_counter_limit{counter="host:a''`b`"}', values: 5x30}
    alert_rule_test:
      - eval_time: 25m
        alertname: SlotshareLimitFull
        exp_alerts:
          - exp_labels: {severity: info, counter: "host:a'`b`"}
            exp_annotations:
              runbook: "/usr/share/doc/slotshare/docs/runbook.md#slotsharelimitfull"
              summary: host:a'`b` has refused connections for 10 minutes, so mail waits
              description: "To see why, run on any host: slotshare explain 'host:a'\\''`b`'"

  - interval: 1m
    name: a sender with unknown recipients has an alert of its own
    input_series:
      - series: 'slotshare_trouble_seconds{job="slotshare", instance="mta1", kind="rejected", level="warning"}'
        values: 0+60x9
    alert_rule_test:
      - {eval_time: 5m, alertname: SlotshareTrouble}
      - eval_time: 5m
        alertname: SlotshareSenderRejected
        exp_alerts:
          - exp_labels: {severity: warning, job: slotshare}
            exp_annotations:
              runbook: "/usr/share/doc/slotshare/docs/runbook.md#a-hacked-account"
              summary: Most recipients of a sender do not exist
              description: "Its account may be hacked. Who it is, and how to stop it: sudo slotshare status"
