rule_files: [slo.example.yml]
tests:
  - name: two minutes without processing burn the budget, and a failover does not
    interval: 1m
    input_series:
      - {series: 'hotspare_partitions{cluster="a",slot="s1",state="active"}', values: '4x90'}
      - {series: 'hotspare_unavailable_seconds_total{cluster="a",slot="s1",kind="failover"}', values: '0x30 0.2x60'}
      - {series: 'hotspare_unavailable_seconds_total{cluster="a",slot="s1",kind="standstill"}', values: '0x70 240 480x20'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 32m}
      - {expr: 'count by (window) (ALERTS)', eval_time: 73m, exp_samples: [{labels: '{window="1h"}', value: 1}]}
      - {expr: ALERTS, eval_time: 80m}
