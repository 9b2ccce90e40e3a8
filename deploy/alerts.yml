# Alert rules for Prometheus. They expect a job that scrapes /metrics of every node of one cluster; `job` tells clusters
# apart. tests/clients/alerts.yml has cases for them, and tests/clients/python/monitoring.py evaluates each against
# running clusters.
groups:
  - name: annulus
    rules:
      # Each node reports the cluster as it sees it, and a node that is cut off sees an outage. So the rules about the
      # whole cluster leave out a node that misses more than another one does. In a real outage all nodes miss
      # something, and at least one of them is left to say so.
      - record: annulus:missing
        expr: sum by (job, instance) (annulus_health_problem{problem=~"not_open|no_primary|no_quorum|no_leader"})
      - record: annulus:cut_off
        expr: annulus:missing > on (job) group_left min by (job) (annulus:missing)

      # The verdict of `annulus cluster status` and of the console. The other rules say more about single causes.
      - alert: AnnulusFailing
        expr: >-
          max by (job, problem) (annulus_health_problem{severity="critical"} unless on (job, instance) annulus:cut_off) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} is failing: {{ $labels.problem }}."
          action: "`annulus cluster status` names the nodes, and says what to do."
      - alert: AnnulusDegraded
        expr: >-
          max by (job, problem) (annulus_health_problem{severity="warning"} unless on (job, instance) annulus:cut_off) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is degraded: {{ $labels.problem }}."
          action: "`annulus cluster status` names the nodes, and says what to do."

      # Availability.
      - alert: AnnulusAllNodesDown
        # A pod that is deleted or Pending has no `up` at all, so this remembers the jobs of the last day.
        expr: group by (job) (last_over_time(up{job=~"annulus.*"}[1d])) unless on (job) up{job=~"annulus.*"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers."
          action: >-
            Start the nodes. If they run, /readyz says what they wait for; else check the scrape and its token. If the
            cluster was removed on purpose, silence this alert for a day.
      - alert: AnnulusNodeDown
        expr: up{job=~"annulus.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          action: Start it again, or replace it (docs/guide/operate.md).
      - alert: AnnulusNodeCutOff
        expr: annulus:cut_off
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is cut off from other nodes of {{ $labels.job }}."
          action: Send its clients to another node. Its log says whom it cannot reach, and why.
      - alert: AnnulusNodeNotReady
        expr: annulus_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not serve requests."
          action: /readyz?verbose of the node says which check fails.
      - alert: AnnulusQuorumLost
        expr: max by (job) (annulus_ring_without_quorum_ratio unless on (job, instance) annulus:cut_off) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of all keys of {{ $labels.job }} cannot be read or written at quorum."
          action: Start the dead nodes; if their data is gone for good, see docs/reference/ring.md.
      - alert: AnnulusLeaderMissing
        expr: max by (job) (annulus_leader_known) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader: nodes cannot join or return."
          action: Start nodes until most voters reach each other; `annulus cluster status` names them.
      - alert: AnnulusNodeDead
        expr: max by (job, node) (annulus_node_liveness{liveness="dead"} unless on (job, instance) annulus:cut_off) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is dead: keys have fewer copies."
          action: Start it again, or replace it.
      - alert: AnnulusNodesSuspected
        expr: sum by (job) (increase(annulus_nodes_suspected_total[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Nodes of {{ $labels.job }} answer late again and again."
          action: Look for an overloaded machine or a failing network.
      # The count is compared across instances, because the nodes that report a loss may have new addresses, as pods
      # do. The verdict covers an outage so long that no earlier count is left.
      - alert: AnnulusWritesLost
        expr: >-
          max by (job) (annulus_losses) > min_over_time((max by (job) (annulus_losses))[1h:15s])
          or max by (job) (annulus_health_problem{problem="writes_lost"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "Acknowledged writes of {{ $labels.job }} may be lost."
          action: Every node has logged an ERROR with the epoch and the share of the keys.

      # Mirrors.
      - alert: AnnulusPrimaryMissing
        expr: >-
          max by (job) (annulus_health_problem{problem=~"no_primary|no_quorum"}
          unless on (job, instance) annulus:cut_off) == 1
          and on (job) annulus_mirror_term
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no primary that most members follow: requests are not served."
          action: "Start the members that are missing; `annulus cluster status` names them."
      - alert: AnnulusFollowerNotWhole
        expr: max by (job) (annulus_health_problem{problem="follower_not_whole"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A node of {{ $labels.job }} lacks keys, and counts toward no majority."
          action: "`annulus cluster status` names the node; its log says how its copy goes."
      - alert: AnnulusFollowerLags
        expr: max by (job) (annulus_health_problem{problem="follower_lagging"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A follower of {{ $labels.job }} does not keep up with the primary."
          action: "`annulus cluster status` names it. Look at its machine and its network."
      - alert: AnnulusDiskHangs
        expr: max by (job) (annulus_health_problem{problem="disk_hanging"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of a member of {{ $labels.job }} saves nothing."
          action: "`annulus cluster status` names the member. Repair its disk, or replace the node."
      - alert: AnnulusWorkerStuck
        expr: max by (job) (annulus_health_problem{problem="worker_stuck"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A worker of a node of {{ $labels.job }} is stuck, and its clients get no replies."
          action: "`annulus cluster status` names the node. Restart it."
      - alert: AnnulusMembersEven
        expr: max by (job) (annulus_health_problem{problem="members_even"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has an even number of members."
          action: "They survive no more failures than one member fewer. Add a node, or let one leave."
      - alert: AnnulusFollowerDiffered
        expr: max by (job) (annulus_health_problem{problem="follower_differed"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "A follower of {{ $labels.job }} had other keys than its primary."
          action: "It gets a new copy. This is a bug or a fault of the machine: report it, with that node's log."

      # Keys that move.
      - alert: AnnulusRebalanceStuck
        expr: max by (job) (annulus_rebalance_pending_nodes) > 0 and sum by (job) (increase(annulus_recovery_pages_total[10m])) == 0 unless max by (job) (annulus_rebalance_paused) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A rebalance of {{ $labels.job }} waits for nodes that receive nothing."
          action: "`annulus cluster status` says which nodes it waits for, and how to cancel it."
      - alert: AnnulusRecoveryStuck
        expr: >-
          max by (job) (annulus_node_state{state="recovering"}) == 1
          and sum by (job) (increase(annulus_recovery_pages_total[10m])) == 0
          unless on (job) annulus_mirror_term
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A node of {{ $labels.job }} recovers, and receives nothing."
          action: It may wait for a dead replica that has the newest values; start that one.

      # Limits.
      - alert: AnnulusMemoryNearLimit
        # A cache is meant to be full, and stays so while nothing is written.
        expr: annulus_memory_used_bytes / (annulus_memory_max_bytes > 0) > 0.9 unless annulus_evicted_total > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory for keys and values."
          action: Writes are refused at the limit. Raise --memory-max, or add nodes to a ring.
      - alert: AnnulusDeadCellsNearLimit
        expr: (annulus_memory_dead_bytes + annulus_memory_dead_reserved_bytes) / (annulus_memory_dead_max_bytes > 0) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory for dead cells."
          action: No new keys are made at the limit. Raise --dead-max.
      - alert: AnnulusConnectionsNearLimit
        expr: (annulus_connections - annulus_connections_passed or annulus_connections) / annulus_connections_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its connections in use."
          action: Further clients are refused. Raise --connections-max, or look for clients that do not close theirs.

      # The disk.
      - alert: AnnulusDiskNearLimit
        # A file system without a size reports 0. A full one raises AnnulusFailing.
        expr: (annulus_disk_free_bytes > 0) < 1.5 * annulus_memory_used_bytes + 2 ^ 30 and annulus_commit_log_bytes > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B free: its next snapshot may not fit."
          action: Writes are refused when the disk is full. Free space, or enlarge the disk.
      - alert: AnnulusSnapshotsFail
        expr: increase(annulus_snapshots_failed_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write a snapshot, so its commit log grows."
          action: The node has logged an ERROR with the reason, and tries again each minute.
      - alert: AnnulusSnapshotOverdue
        expr: annulus_commit_log_bytes > 3 * (annulus_snapshot_bytes + 2 ^ 28)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The commit log of {{ $labels.instance }} has {{ $value | humanize1024 }}B: restarts take long."
          action: Snapshots do not keep up with the writes. Use a faster disk, or add nodes to a ring.
      - alert: AnnulusFilesDamaged
        expr: increase(annulus_scrubs_failed_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a damaged file, and writes its values again."
          action: Check the disk. The node has logged an ERROR with the name of the file.

      # Requests.
      - alert: AnnulusSlow
        expr: histogram_quantile(0.99, sum by (job, level, le) (rate(annulus_operation_duration_seconds_bucket{stage="total"}[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One request in a hundred at level {{ $labels.level }} takes {{ $value | humanizeDuration }} or longer."
          action: The dashboard shows the stage that takes the time.
      - alert: AnnulusRequestsRefused
        expr: sum by (job, kind) (rate(annulus_errors_total{kind=~"unavailable|overloaded|out_of_memory"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} refuses {{ $value | humanize }} requests a second: {{ $labels.kind }}."
          action: Nothing was changed. See docs/guide/troubleshooting.md.
      - alert: AnnulusOutcomesUnknown
        expr: sum by (job) (rate(annulus_errors_total{kind="unknown"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} requests a second to {{ $labels.job }} may or may not have taken effect."
          action: Replicas answer too late. Look for an overloaded machine.
      - alert: AnnulusTransactionStays
        expr: annulus_transaction_overdue_ms > 30000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a lock or record of a transaction that is not resolved."
          action: Its keys are not served. Bring back the replicas that `annulus cluster status` names.

      # The machine.
      - alert: AnnulusCpuThrottled
        expr: rate(annulus_cpu_throttled_seconds_total[5m]) / annulus_workers > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A CPU quota holds {{ $labels.instance }} back for {{ $value | humanizePercentage }} of its time."
          action: Raise the quota to a core for each worker, or remove it.
      - alert: AnnulusWorkersStall
        # A quota raises AnnulusCpuThrottled.
        expr: >-
          rate(annulus_worker_stall_seconds_total{reason!="cpu_quota"}[5m]) / ignoring (reason) group_left
          annulus_workers > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalls for {{ $value | humanizePercentage }} of its time: {{ $labels.reason }}."
          action: LATENCY DOCTOR lists the worst stalls with their causes, and `annulus check-host` checks the machine.
      - alert: AnnulusClockWrong
        expr: abs(annulus_clock_offset_seconds) > 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs by {{ $value | humanizeDuration }} from the others."
          action: Synchronize it, with NTP for example.
      - alert: AnnulusCertificateExpires
        expr: annulus_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.port }}) expires in {{ $value | humanizeDuration }}."
          action: Renew it, or the authority above it that expires; the node reads the files again on SIGHUP.
