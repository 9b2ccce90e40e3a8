# Cases for `promtool test rules`, which monitoring.py runs: what no cluster can be made to show within a test.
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
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="AnnulusPrimaryMissing", alertstate="firing"})', eval_time: 2m, exp_samples: []}
      - expr: 'count(ALERTS{alertname="AnnulusPrimaryMissing", alertstate="firing"})'
        eval_time: 5m
        exp_samples: [{value: 1}]
