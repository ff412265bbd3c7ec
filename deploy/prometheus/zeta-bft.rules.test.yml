# Constructed series, one sample a minute. Run with: promtool test rules zeta-bft.rules.test.yml

rule_files:
  - zeta-bft.rules.yml
evaluation_interval: 1m

tests:
  - name: a lasting failure and a crash loop fire, and one repaired crash does not
    interval: 1m
    input_series:
      - series: zeta_bft_subject_health{job="zeta-bft", daemon="warden", node="a", subject="otto", health="failing"}
        values: 0x10 1x10 0x20
      - series: zeta_bft_subject_health{job="zeta-bft", daemon="warden", node="a", subject="lior", health="failing"}
        values: 0x10 1 1 0 1 1 0 1 1 0 1 1 0x19
      - series: zeta_bft_subject_health{job="zeta-bft", daemon="warden", node="a", subject="vera", health="failing"}
        values: 0x10 1 0x30
      - series: zeta_bft_subject_health{job="zeta-bft", daemon="warden", node="a", subject="vera", health="ok"}
        values: 1x40
    alert_rule_test:
      - {alertname: ZetaBftSubjectFailing, eval_time: 11m, exp_alerts: []}
      - alertname: ZetaBftSubjectFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, subject: otto, health: failing, severity: critical}
            exp_annotations:
              summary: "a: otto is failing"
              runbook_url: docs/operations.md#zetabftsubjectfailing
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, subject: lior, health: failing, severity: critical}
            exp_annotations:
              summary: "a: lior is failing"
              runbook_url: docs/operations.md#zetabftsubjectfailing
      - {alertname: ZetaBftSubjectFailing, eval_time: 30m, exp_alerts: []}

  - name: a short rate limit does not fire
    interval: 1m
    input_series:
      - series: zeta_bft_subject_health{job="zeta-bft", daemon="warden", node="a", subject="otto", health="blocked"}
        values: 1x30
      - series: zeta_bft_subject_health{job="zeta-bft", daemon="warden", node="a", subject="lior", health="blocked"}
        values: 0x14 1x9 0x10
    alert_rule_test:
      - {alertname: ZetaBftSubjectBlocked, eval_time: 14m, exp_alerts: []}
      - alertname: ZetaBftSubjectBlocked
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, subject: otto, health: blocked, severity: warning}
            exp_annotations:
              summary: "a: otto is blocked by its quota, login, vendor, network or disk, or by a missing CLI"
              runbook_url: docs/operations.md#zetabftsubjectblocked

  - name: unknown health fires only while there is a quorum
    interval: 1m
    input_series:
      - series: zeta_bft_subject_health{job="zeta-bft", daemon="warden", node="a", subject="otto", health="unknown"}
        values: 1x30
      - series: zeta_bft_subject_health{job="zeta-bft", daemon="warden", node="b", subject="otto", health="unknown"}
        values: 1x30
      - series: zeta_bft_quorum_vendors_live{job="zeta-bft", daemon="warden", node="a"}
        values: 3x30
      - series: zeta_bft_quorum_threshold{job="zeta-bft", daemon="warden", node="a"}
        values: 2x30
      - series: zeta_bft_quorum_vendors_live{job="zeta-bft", daemon="warden", node="b"}
        values: 1x30
      - series: zeta_bft_quorum_threshold{job="zeta-bft", daemon="warden", node="b"}
        values: 2x30
    alert_rule_test:
      - {alertname: ZetaBftSubjectUnknown, eval_time: 14m, exp_alerts: []}
      - alertname: ZetaBftSubjectUnknown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, subject: otto, health: unknown, severity: warning}
            exp_annotations:
              summary: "a: the health of otto is unknown"
              runbook_url: docs/operations.md#zetabftsubjectunknown

  - name: no spare vendor fires, and a lost quorum is left to its own alert
    interval: 1m
    input_series:
      - series: zeta_bft_quorum_vendors_live{job="zeta-bft", daemon="warden", node="a"}
        values: 3x9 2x14 1x20
      - series: zeta_bft_quorum_threshold{job="zeta-bft", daemon="warden", node="a"}
        values: 2x45
    alert_rule_test:
      - {alertname: ZetaBftTooFewVendors, eval_time: 9m, exp_alerts: []}
      - {alertname: ZetaBftTooFewVendors, eval_time: 19m, exp_alerts: []}
      - alertname: ZetaBftTooFewVendors
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, severity: warning}
            exp_annotations:
              summary: "a: one more missing vote would stop all repairs"
              runbook_url: docs/operations.md#zetabfttoofewvendors
      - {alertname: ZetaBftTooFewVendors, eval_time: 40m, exp_alerts: []}

  - name: a restart of the agents does not fire
    interval: 1m
    input_series:
      - series: zeta_bft_quorum_vendors_live{job="zeta-bft", daemon="warden", node="a"}
        values: 3 0 3 2x6 1x9
      - series: zeta_bft_quorum_threshold{job="zeta-bft", daemon="warden", node="a"}
        values: 2x19
    alert_rule_test:
      - {alertname: ZetaBftQuorumLost, eval_time: 1m, exp_alerts: []}
      - {alertname: ZetaBftQuorumLost, eval_time: 9m, exp_alerts: []}
      - alertname: ZetaBftQuorumLost
        eval_time: 13m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, severity: critical}
            exp_annotations:
              summary: "a: quorum lost, nothing is repaired"
              runbook_url: docs/operations.md#zetabftquorumlost

  - name: a short gap does not fire
    interval: 1m
    input_series:
      - series: zeta_bft_posts_staffed{job="zeta-bft", daemon="warden", node="a"}
        values: 3 2 2 3x6 2x9
    alert_rule_test:
      - {alertname: ZetaBftTooFewPosts, eval_time: 2m, exp_alerts: []}
      - {alertname: ZetaBftTooFewPosts, eval_time: 9m, exp_alerts: []}
      - alertname: ZetaBftTooFewPosts
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, severity: critical}
            exp_annotations:
              summary: "a: fewer than three guard posts are staffed"
              runbook_url: docs/operations.md#zetabfttoofewposts

  - name: only a failover fires
    interval: 1m
    input_series:
      - series: zeta_bft_posts_vendors_working{job="zeta-bft", daemon="warden", node="a"}
        values: 2x30
      - series: zeta_bft_posts_failed_over{job="zeta-bft", daemon="warden", node="a"}
        values: 1x30
      - series: zeta_bft_posts_vendors_working{job="zeta-bft", daemon="warden", node="b"}
        values: 2x30
      - series: zeta_bft_posts_failed_over{job="zeta-bft", daemon="warden", node="b"}
        values: 0x30
    alert_rule_test:
      - {alertname: ZetaBftPostsOnTooFewVendors, eval_time: 14m, exp_alerts: []}
      - alertname: ZetaBftPostsOnTooFewVendors
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, severity: warning}
            exp_annotations:
              summary: "a: the guard posts run on fewer than three vendors after a failover"
              runbook_url: docs/operations.md#zetabftpostsontoofewvendors

  - name: an hour of maintenance does not fire
    interval: 1m
    input_series:
      - series: zeta_bft_held{job="zeta-bft", daemon="warden", node="a", subject="otto"}
        values: 1x130
      - series: zeta_bft_held{job="zeta-bft", daemon="warden", node="a", subject="lior"}
        values: 1x60 0x70
    alert_rule_test:
      - {alertname: ZetaBftRepairsPaused, eval_time: 1h, exp_alerts: []}
      - alertname: ZetaBftRepairsPaused
        eval_time: 2h5m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, subject: otto, severity: warning}
            exp_annotations:
              summary: "a: repairs of otto have been paused for two hours"
              runbook_url: docs/operations.md#zetabftrepairspaused

  - name: a proof fires for an hour
    interval: 1m
    input_series:
      - series: zeta_bft_equivocations_total{job="zeta-bft", daemon="warden", node="a", persona="otto"}
        values: 0x69 1x90
      - series: zeta_bft_equivocations_total{job="zeta-bft", daemon="warden", node="a", persona="lior"}
        values: 0x160
    alert_rule_test:
      - {alertname: ZetaBftEquivocation, eval_time: 69m, exp_alerts: []}
      - alertname: ZetaBftEquivocation
        eval_time: 70m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, persona: otto, severity: critical}
            exp_annotations:
              summary: "a: the agent of otto signed conflicting statements"
              runbook_url: docs/operations.md#zetabftequivocation
      - {alertname: ZetaBftEquivocation, eval_time: 2h20m, exp_alerts: []}

  - name: a proof before the first scrape fires
    interval: 1m
    input_series:
      - series: zeta_bft_equivocations_total{job="zeta-bft", daemon="warden", node="a", persona="otto"}
        values: 1x10
    alert_rule_test:
      - alertname: ZetaBftEquivocation
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, persona: otto, severity: critical}
            exp_annotations:
              summary: "a: the agent of otto signed conflicting statements"
              runbook_url: docs/operations.md#zetabftequivocation

  - name: a restart and a silent agent do not fire
    interval: 1m
    input_series:
      - series: up{job="zeta-bft", daemon="warden", node="a"}
        values: 1 0 1x7 0x9
      - series: up{job="zeta-bft", daemon="agent", node="a"}
        values: 0x19
    alert_rule_test:
      - {alertname: ZetaBftWardenSilent, eval_time: 1m, exp_alerts: []}
      - {alertname: ZetaBftWardenSilent, eval_time: 9m, exp_alerts: []}
      - alertname: ZetaBftWardenSilent
        eval_time: 13m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, severity: critical}
            exp_annotations:
              summary: "a: the warden does not answer, so it cannot repair or page"
              runbook_url: docs/operations.md#zetabftwardensilent

  - name: lost targets fire
    interval: 1m
    input_series:
      - series: up{job="zeta-bft", daemon="warden", node="a"}
        values: 1x9 stale
    alert_rule_test:
      - {alertname: ZetaBftNoTargets, eval_time: 9m, exp_alerts: []}
      - alertname: ZetaBftNoTargets
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, severity: critical}
            exp_annotations:
              summary: "Prometheus has no zeta-bft warden among its targets"
              runbook_url: docs/operations.md#zetabftnotargets

  - name: a retry that succeeds does not fire
    interval: 1m
    input_series:
      - series: zeta_bft_pages_undelivered{job="zeta-bft", daemon="warden", node="a"}
        values: 0 1 1 0x6 2x9
    alert_rule_test:
      - {alertname: ZetaBftPageUndelivered, eval_time: 2m, exp_alerts: []}
      - {alertname: ZetaBftPageUndelivered, eval_time: 9m, exp_alerts: []}
      - alertname: ZetaBftPageUndelivered
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, severity: critical}
            exp_annotations:
              summary: "a: a page has not been delivered"
              runbook_url: docs/operations.md#zetabftpageundelivered

  - name: two monitors give one alert
    interval: 1m
    input_series:
      - series: zeta_bft_fleet_nodes{job="zeta-bft", daemon="fleet", node="a", fleet="zeta", state="stale"}
        values: 0x9 1x9
      - series: zeta_bft_fleet_nodes{job="zeta-bft", daemon="fleet", node="b", fleet="zeta", state="stale"}
        values: 0x9 1x9
      - series: zeta_bft_fleet_nodes{job="zeta-bft", daemon="fleet", node="c", fleet="zeta", state="stale"}
        values: 0x19
      - series: zeta_bft_fleet_nodes{job="zeta-bft", daemon="fleet", node="a", fleet="zeta", state="enrolled"}
        values: 4x19
    alert_rule_test:
      - {alertname: ZetaBftNodeStale, eval_time: 14m, exp_alerts: []}
      - alertname: ZetaBftNodeStale
        eval_time: 16m
        exp_alerts:
          - exp_labels: {fleet: zeta, severity: warning}
            exp_annotations:
              summary: "fleet zeta: a node has stopped reporting"
              runbook_url: docs/operations.md#zetabftnodestale

  - name: a slot that is released in time does not fire
    interval: 1m
    input_series:
      - series: zeta_bft_fleet_slot_age_seconds{job="zeta-bft", daemon="fleet", node="a", fleet="zeta"}
        values: 0+60x15 0
      - series: zeta_bft_fleet_slot_age_seconds{job="zeta-bft", daemon="fleet", node="b", fleet="zeta"}
        values: 0+60x15 0
      - series: zeta_bft_fleet_slot_age_seconds{job="zeta-bft", daemon="fleet", node="c", fleet="other"}
        values: 0+60x4 0x12
    alert_rule_test:
      - {alertname: ZetaBftSlotStuck, eval_time: 10m, exp_alerts: []}
      - alertname: ZetaBftSlotStuck
        eval_time: 11m
        exp_alerts:
          - exp_labels: {fleet: zeta, severity: critical}
            exp_annotations:
              summary: "fleet zeta: a repair slot has been held for over ten minutes"
              runbook_url: docs/operations.md#zetabftslotstuck
      - {alertname: ZetaBftSlotStuck, eval_time: 16m, exp_alerts: []}

  - name: the breaker fires until it is reset
    interval: 1m
    input_series:
      - series: zeta_bft_fleet_breaker_tripped{job="zeta-bft", daemon="fleet", node="a", fleet="zeta"}
        values: 0x4 1x4 0x4
    alert_rule_test:
      - {alertname: ZetaBftBreakerTripped, eval_time: 4m, exp_alerts: []}
      - alertname: ZetaBftBreakerTripped
        eval_time: 5m
        exp_alerts:
          - exp_labels: {fleet: zeta, severity: critical}
            exp_annotations:
              summary: "fleet zeta: k3s fails on many nodes, and the circuit breaker has tripped"
              runbook_url: docs/operations.md#zetabftbreakertripped
      - {alertname: ZetaBftBreakerTripped, eval_time: 10m, exp_alerts: []}

  - name: a lasting error fires, and a short one or a warning does not
    interval: 1m
    input_series:
      - series: zeta_bft_problems{job="zeta-bft", daemon="warden", node="a", severity="error"}
        values: 1x4 2x9 0x4
      - series: zeta_bft_problems{job="zeta-bft", daemon="warden", node="b", severity="error"}
        values: 0x7 1x4 0x6
      - series: zeta_bft_problems{job="zeta-bft", daemon="warden", node="b", severity="warning"}
        values: 1x19
    alert_rule_test:
      - {alertname: ZetaBftNodeError, eval_time: 9m, exp_alerts: []}
      - alertname: ZetaBftNodeError
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, severity: critical}
            exp_annotations:
              summary: "a: work, repairs or pages are failing; run zeta-bft status there"
              runbook_url: docs/operations.md#zetabftnodeerror
      - {alertname: ZetaBftNodeError, eval_time: 16m, exp_alerts: []}

  - name: a warning about the node fires for an hour, and neither another cause nor a restart of the warden does
    interval: 1m
    input_series:
      - series: zeta_bft_pages_total{job="zeta-bft", daemon="warden", node="a", cause="unit_failed"}
        values: 0x9 1x80
      - series: zeta_bft_pages_total{job="zeta-bft", daemon="warden", node="a", cause="budget"}
        values: 0x9 1x80
      - series: zeta_bft_pages_total{job="zeta-bft", daemon="warden", node="b", cause="disk_low"}
        values: 2x9 0x80
    alert_rule_test:
      - {alertname: ZetaBftNodeWarning, eval_time: 9m, exp_alerts: []}
      - alertname: ZetaBftNodeWarning
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, cause: unit_failed, severity: warning}
            exp_annotations:
              summary: "a: warned of unit_failed in the last hour; run zeta-bft status there"
              runbook_url: docs/operations.md#zetabftnodewarning
      - {alertname: ZetaBftNodeWarning, eval_time: 75m, exp_alerts: []}

  - name: an unclean boot after a long outage fires for an hour, and not again after a failed scrape
    interval: 1m
    input_series:
      - series: zeta_bft_pages_total{job="zeta-bft", daemon="warden", node="a", cause="unclean_boot"}
        values: 0x9 _x70 1x69 stale _x9 1x80
      - series: zeta_bft_unclean_boot{job="zeta-bft", daemon="warden", node="a"}
        values: 0x9 _x70 1x59 0x9 stale _x9 0x80
    alert_rule_test:
      - alertname: ZetaBftNodeWarning
        eval_time: 82m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: warden, node: a, cause: unclean_boot, severity: warning}
            exp_annotations:
              summary: "a: warned of unclean_boot in the last hour; run zeta-bft status there"
              runbook_url: docs/operations.md#zetabftnodewarning
      - {alertname: ZetaBftNodeWarning, eval_time: 145m, exp_alerts: []}
      - {alertname: ZetaBftNodeWarning, eval_time: 215m, exp_alerts: []}

  - name: a member fires once no node reaches it, and an alarm at once
    interval: 1m
    input_series:
      - series: zeta_bft_fleet_etcd_member_up{job="zeta-bft", daemon="fleet", node="a", fleet="zeta", endpoint="https://c:2479"}
        values: 0x19
      - series: zeta_bft_fleet_etcd_member_up{job="zeta-bft", daemon="fleet", node="b", fleet="zeta", endpoint="https://c:2479"}
        values: 1x9 0x9
      - series: zeta_bft_fleet_etcd_alarm{job="zeta-bft", daemon="fleet", node="a", fleet="zeta", alarm="NOSPACE"}
        values: 0x4 1x4
    alert_rule_test:
      - {alertname: ZetaBftEtcdMemberDown, eval_time: 14m, exp_alerts: []}
      - alertname: ZetaBftEtcdMemberDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: {fleet: zeta, endpoint: "https://c:2479", severity: warning}
            exp_annotations:
              summary: "fleet zeta: etcd member https://c:2479 is down"
              runbook_url: docs/operations.md#zetabftetcdmemberdown
      - {alertname: ZetaBftEtcdAlarm, eval_time: 4m, exp_alerts: []}
      - alertname: ZetaBftEtcdAlarm
        eval_time: 5m
        exp_alerts:
          - exp_labels: {fleet: zeta, alarm: NOSPACE, severity: critical}
            exp_annotations:
              summary: "fleet zeta: etcd has raised the alarm NOSPACE"
              runbook_url: docs/operations.md#zetabftetcdalarm

  - name: an etcd outage and a dead fleet process both fire
    interval: 1m
    input_series:
      - series: zeta_bft_fleet_etcd_up{job="zeta-bft", daemon="fleet", node="a", fleet="zeta"}
        values: 1x9 0x9
      - series: up{job="zeta-bft", daemon="fleet", node="a", fleet="zeta"}
        values: 1x19
      - series: up{job="zeta-bft", daemon="fleet", node="b", fleet="zeta"}
        values: 1x9 0x9
    alert_rule_test:
      - {alertname: ZetaBftFleetUnreachable, eval_time: 14m, exp_alerts: []}
      - alertname: ZetaBftFleetUnreachable
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: zeta-bft, daemon: fleet, node: a, fleet: zeta, severity: warning}
            exp_annotations:
              summary: "a: cut off from the fleet, so a running k3s cannot be restarted"
              runbook_url: docs/operations.md#zetabftfleetunreachable
          - exp_labels: {job: zeta-bft, daemon: fleet, node: b, fleet: zeta, severity: warning}
            exp_annotations:
              summary: "b: cut off from the fleet, so a running k3s cannot be restarted"
              runbook_url: docs/operations.md#zetabftfleetunreachable
