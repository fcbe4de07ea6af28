# Input for `promtool test rules`: each alert of docs/monitoring fires when it should, and not before.
rule_files: [slotshare.rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    name: connections without a slot
    input_series:
      - series: slotshare_bridge_connections_without_slot{instance="mta1"}
        values: 0x9 2x20
      - series: slotshare_bridge_connections_without_slot{instance="mta2"}
        values: 0x30
    alert_rule_test:
      - {eval_time: 12m, alertname: SlotshareWithoutSlot}
      - eval_time: 20m
        alertname: SlotshareWithoutSlot
        exp_alerts:
          - exp_labels: {severity: warning, instance: mta1}
            exp_annotations:
              summary: 2 connections of mta1 have no slot, so limits can be exceeded
              description: "A program there connects to receivers without slotshare. To see which one, run there as root: slotshare status"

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
              summary: host:a has refused connections for 15 minutes, so mail waits
              description: "To see why, run on any node: slotshare explain 'host:a'"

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
              summary: host:a has refused connections for 15 minutes, so mail waits
              description: "To see why, run on any node: slotshare explain 'host:a'"

  - interval: 1m
    name: overrides, drains, files and blocked senders
    input_series:
      - series: slotshare_counter_lowered{instance="mta1", counter="host:a"}
        values: 0x29 1x1600
      - series: slotshare_drained{instance="mta1"}
        values: 0x29 1x1600
      - series: slotshare_counter_limit{job="slotshare", instance="mta1", counter="host:a"}
        values: 5x1600
      - series: slotshare_counter_limit{job="slotshare", instance="mta2", counter="host:a"}
        values: 5x29 9x1600
      - series: slotshare_blocked_seconds{instance="mta1", receiver="mx.example.com"}
        values: _x29 1+60x1600
      - series: slotshare_bridge_warning{instance="mta1", kind="twin"}
        values: 0x29 1x1600
    alert_rule_test:
      - {eval_time: 30m, alertname: SlotshareLimitLowered}
      - {eval_time: 30m, alertname: SlotshareLimitsDiffer}
      - {eval_time: 30m, alertname: SlotshareBlocked}
      - {eval_time: 30m, alertname: SlotshareBridgeWarns}
      - {eval_time: 12h, alertname: SlotshareDrained}
      - eval_time: 2h
        alertname: SlotshareBridgeWarns
        exp_alerts:
          - exp_labels: {severity: warning, instance: mta1, kind: twin}
            exp_annotations:
              summary: "The bridge on mta1 warns: twin"
              description: "The cause, and what to do, on that node: slotshare status"
      - eval_time: 2h
        alertname: SlotshareLimitLowered
        exp_alerts:
          - exp_labels: {severity: info, instance: mta1, counter: "host:a"}
            exp_annotations:
              summary: The limit of host:a has been lower for an hour, because its receiver refused connections
              description: "The reply of the receiver: slotshare override list. If it happens often, write a lower limit in the file"
      - eval_time: 2h
        alertname: SlotshareLimitsDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: slotshare, counter: "host:a"}
            exp_annotations:
              summary: Nodes have different limits for host:a; the lowest one applies
              description: "Load the same file everywhere. What differs: slotshare status"
      - eval_time: 2h
        alertname: SlotshareBlocked
        exp_alerts:
          - exp_labels: {severity: warning, instance: mta1, receiver: mx.example.com}
            exp_annotations:
              summary: mx.example.com refuses all mail of mta1
              description: "Its reply: slotshare status. No limit helps there: ask the receiver, or use another address"
      - eval_time: 25h
        alertname: SlotshareDrained
        exp_alerts:
          - exp_labels: {severity: info, instance: mta1}
            exp_annotations:
              summary: mta1 has been drained for a day, and gets no new slots
              description: "If that was forgotten: slotshare resume"
