# Cases for `promtool test rules`, which .ci/run and monitoring.py run: what no cluster can be made to show within a
# test.
rule_files: [../../deploy/alerts.yml]
tests:
  - name: a loss is reported by nodes that have new addresses, and for one hour
    interval: 15s
    input_series:
      - {series: 'annulus_losses{job="annulus", instance="old"}', values: 2x20 stale}
      - {series: 'annulus_losses{job="annulus", instance="new"}', values: _x22 3x400}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="AnnulusWritesLost"})', eval_time: 4m, exp_samples: []}
      - {expr: 'count(ALERTS{alertname="AnnulusWritesLost"})', eval_time: 8m, exp_samples: [{value: 1}]}
      - {expr: 'count(ALERTS{alertname="AnnulusWritesLost"})', eval_time: 75m, exp_samples: []}
  - name: a loss is reported after an outage of more than an hour
    interval: 1m
    input_series:
      - {series: 'annulus_losses{job="annulus", instance="a"}', values: 0x5 stale _x90 1x10}
      - {series: 'annulus_health_problem{job="annulus", instance="a", problem="writes_lost"}', values: _x97 1x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="AnnulusWritesLost"})', eval_time: 100m, exp_samples: [{value: 1}]}
  - name: a node that returns with an older count is no new loss
    interval: 1m
    input_series:
      - {series: 'annulus_losses{job="annulus", instance="a"}', values: 1x30}
      - {series: 'annulus_losses{job="annulus", instance="b"}', values: _x10 0 1x19}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="AnnulusWritesLost"})', eval_time: 15m, exp_samples: []}
  - name: a critical problem of the verdict is an alert
    interval: 15s
    input_series:
      - {series: 'annulus_health_problem{job="annulus", problem="disk_full", severity="critical"}', values: 0x8 1x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="AnnulusFailing"})', eval_time: 1m, exp_samples: []}
      - {expr: 'count(ALERTS{problem="disk_full", alertstate="firing"})', eval_time: 5m, exp_samples: [{value: 1}]}
  - name: a failover is no alert, and a mirror that stays without a primary is one
    interval: 15s
    input_series:
      - {series: 'annulus_health_problem{job="annulus", problem="no_primary"}', values: 0x3 1 0x7 1x20}
      - {series: 'annulus_mirror_term{job="annulus"}', values: 1x40}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="AnnulusPrimaryMissing", alertstate="firing"})', eval_time: 2m, exp_samples: []}
      - expr: 'count(ALERTS{alertname="AnnulusPrimaryMissing", alertstate="firing"})'
        eval_time: 5m
        exp_samples: [{value: 1}]
  - name: a follower that is cut off is a warning about itself, whatever it thinks of the others
    interval: 15s
    input_series:
      - {series: 'annulus_mirror_term{job="annulus", instance="a"}', values: 1x40}
      - series: annulus_health_problem{job="annulus", instance="a", problem="no_primary", severity="critical"}
        values: 0x40
      - series: annulus_health_problem{job="annulus", instance="a", problem="no_leader", severity="critical"}
        values: 0x40
      - series: annulus_health_problem{job="annulus", instance="b", problem="no_primary", severity="critical"}
        values: 1x40
      - series: annulus_health_problem{job="annulus", instance="b", problem="no_leader", severity="critical"}
        values: 1x40
      - {series: 'annulus_node_liveness{job="annulus", instance="b", node="a", liveness="dead"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AnnulusNodeCutOff", severity="warning"}', value: 1}
  - name: a mirror whose members are all apart is an outage, although they name different problems
    interval: 15s
    input_series:
      - {series: 'annulus_mirror_term{job="annulus", instance="a"}', values: 1x40}
      - series: annulus_health_problem{job="annulus", instance="a", problem="no_quorum", severity="critical"}
        values: 1x40
      - series: annulus_health_problem{job="annulus", instance="a", problem="no_leader", severity="critical"}
        values: 1x40
      - series: annulus_health_problem{job="annulus", instance="b", problem="no_primary", severity="critical"}
        values: 1x40
      - series: annulus_health_problem{job="annulus", instance="b", problem="no_leader", severity="critical"}
        values: 1x40
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AnnulusPrimaryMissing", severity="critical"}', value: 1}
          - {labels: '{alertname="AnnulusFailing", severity="critical"}', value: 3}
  - name: a primary without a majority is an outage, also if the others miss more
    interval: 15s
    input_series:
      - {series: 'annulus_mirror_term{job="annulus", instance="a"}', values: 1x40}
      - series: annulus_health_problem{job="annulus", instance="a", problem="no_quorum", severity="critical"}
        values: 1x40
      - series: annulus_health_problem{job="annulus", instance="b", problem="no_primary", severity="critical"}
        values: 1x40
      - series: annulus_health_problem{job="annulus", instance="b", problem="no_leader", severity="critical"}
        values: 1x40
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AnnulusPrimaryMissing", severity="critical"}', value: 1}
          - {labels: '{alertname="AnnulusFailing", severity="critical"}', value: 1}
          - {labels: '{alertname="AnnulusNodeCutOff", severity="warning"}', value: 1}
  - name: an outage is reported when the members that served stop answering, whatever other clusters do
    interval: 15s
    input_series:
      - {series: 'annulus_mirror_term{job="annulus", instance="b"}', values: 1x40}
      - series: annulus_health_problem{job="annulus", instance="a", problem="no_primary", severity="critical"}
        values: 0x12 stale
      - series: annulus_health_problem{job="annulus", instance="b", problem="no_primary", severity="critical"}
        values: 1x40
      - series: annulus_health_problem{job="annulus-other", instance="c", problem="no_primary", severity="critical"}
        values: 0x40
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="AnnulusNodeCutOff", severity="warning"}', value: 1}
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="AnnulusPrimaryMissing", severity="critical"}', value: 1}
          - {labels: '{alertname="AnnulusFailing", severity="critical"}', value: 1}
  - name: a cluster of which no node answers is an outage, and one node is not
    interval: 15s
    input_series:
      - {series: 'up{job="annulus", instance="a"}', values: 0x40}
      - {series: 'up{job="annulus", instance="b"}', values: 1x12 0x28}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="AnnulusNodeDown", severity="warning"}', value: 1}
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="AnnulusNodeDown", severity="warning"}', value: 2}
          - {labels: '{alertname="AnnulusAllNodesDown", severity="critical"}', value: 1}
  - name: a cluster whose pods are all gone is an outage for a day, and one whose pods were replaced is not
    interval: 1m
    input_series:
      - {series: 'up{job="annulus/shop/gone", instance="a"}', values: 1x10 stale}
      - {series: 'up{job="annulus/shop/replaced", instance="a"}', values: 1x10 stale}
      - {series: 'up{job="annulus/shop/replaced", instance="b"}', values: _x10 1x1600}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: &gone [{labels: '{alertname="AnnulusAllNodesDown", job="annulus/shop/gone"}', value: 1}]
      - {expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})', eval_time: 23h, exp_samples: *gone}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25h, exp_samples: []}
  - name: a disk without a size is not near its limit
    interval: 1m
    input_series:
      - {series: 'annulus_disk_free_bytes{instance="a"}', values: 0x30}
      - {series: 'annulus_disk_free_bytes{instance="b"}', values: 1000x30}
      - {series: 'annulus_memory_used_bytes{instance="a"}', values: 1x30}
      - {series: 'annulus_memory_used_bytes{instance="b"}', values: 1x30}
      - {series: 'annulus_commit_log_bytes{instance="a"}', values: 1x30}
      - {series: 'annulus_commit_log_bytes{instance="b"}', values: 1x30}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="AnnulusDiskNearLimit"})
        eval_time: 20m
        exp_samples: [{labels: '{instance="b"}', value: 1}]
  - name: a node of a ring that is cut off is no loss of the quorum, until the others lose it too
    interval: 15s
    input_series:
      - series: annulus_health_problem{job="annulus", instance="a", problem="no_quorum", severity="critical"}
        values: 0x12 1x28
      - series: annulus_health_problem{job="annulus", instance="b", problem="no_quorum", severity="critical"}
        values: 1x40
      - {series: 'annulus_ring_without_quorum_ratio{job="annulus", instance="a"}', values: 0x12 1x28}
      - {series: 'annulus_ring_without_quorum_ratio{job="annulus", instance="b"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="AnnulusNodeCutOff", severity="warning"}', value: 1}
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="AnnulusQuorumLost", severity="critical"}', value: 1}
          - {labels: '{alertname="AnnulusFailing", severity="critical"}', value: 1}
  - name: the long copy of a follower is no recovery that is stuck
    interval: 15s
    input_series:
      - {series: 'annulus_mirror_term{job="annulus"}', values: 1x80}
      - {series: 'annulus_node_state{job="annulus", state="recovering"}', values: 1x80}
      - {series: 'annulus_recovery_pages_total{job="annulus"}', values: 0x80}
      - {series: 'annulus_node_state{job="annulus-ring", state="recovering"}', values: 1x80}
      - {series: 'annulus_recovery_pages_total{job="annulus-ring"}', values: 0x80}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="AnnulusRecoveryStuck", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{job="annulus-ring"}', value: 1}]
  - name: lasting stalls are an alert with their reason, and rare ones or a single long one are none
    interval: 1m
    input_series:
      - {series: 'annulus_workers{job="annulus", instance="a"}', values: 4x30}
      - {series: 'annulus_worker_stall_seconds_total{job="annulus", instance="a", reason="stolen"}', values: 0+6x30}
      - {series: 'annulus_worker_stall_seconds_total{job="annulus", instance="a", reason="work"}', values: 0+2x30}
      - {series: 'annulus_worker_stall_seconds_total{job="annulus", instance="a", reason="stopped"}', values: 0x9 99x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 8m, exp_samples: []}
      - expr: count by (alertname, instance, reason) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: [{labels: '{alertname="AnnulusWorkersStall", instance="a", reason="stolen"}', value: 1}]
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 21m, exp_samples: [{value: 1}]}
  - name: lasting throttling is one alert, although it causes stalls too, and slight throttling is none
    interval: 1m
    input_series:
      - {series: 'annulus_workers{job="annulus", instance="a"}', values: 4x30}
      - {series: 'annulus_cpu_throttled_seconds_total{job="annulus", instance="a"}', values: 0+6x30}
      - {series: 'annulus_worker_stall_seconds_total{job="annulus", instance="a", reason="cpu_quota"}', values: 0+6x30}
      - {series: 'annulus_workers{job="annulus", instance="b"}', values: 4x30}
      - {series: 'annulus_cpu_throttled_seconds_total{job="annulus", instance="b"}', values: 0+2x30}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 8m, exp_samples: []}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="AnnulusCpuThrottled", instance="a"}', value: 1}]
