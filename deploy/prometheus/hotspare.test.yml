# promtool test rules deploy/prometheus/hotspare.test.yml: each alert has a case that fires and one that does not.
rule_files: [hotspare.yml]
evaluation_interval: 10s
tests:
  - name: 'HotspareNoActive fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="0",role="active"}', values: '0+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNoActive",alertstate="firing"}', eval_time: 30s, exp_samples: [{labels: 'ALERTS{alertname="HotspareNoActive",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareNoActive",alertstate="firing"}', eval_time: 10s}
  - name: 'HotspareNoActive does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="0",role="active"}', values: '1+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNoActive",alertstate="firing"}', eval_time: 80s}
  - name: 'HotspareNoActive: one node''s claim is enough, and a change between two scrapes is none'
    interval: 10s
    input_series:
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="0",role="active"}', values: '1+0x2 0+0x29'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s2",partition="0",role="active"}', values: '0+0x2 1+0x29'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNoActive",alertstate="firing"}', eval_time: 60s}
  - name: 'HotspareClusterGone fires when all nodes of a cluster are gone, by whichever job they are scraped'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1",job="x/hotspare"}', values: '1x30 stale'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2",job="x/hotspare"}', values: '1x35 stale'}
      - {series: 'hotspare_raft_has_leader{cluster="b",slot="s1",job="y"}', values: '1x90'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareClusterGone",alertstate="firing"}', eval_time: 410s}
      - {expr: 'ALERTS{alertname="HotspareClusterGone",alertstate="firing"}', eval_time: 430s, exp_samples: [{labels: 'ALERTS{alertname="HotspareClusterGone",alertstate="firing",cluster="a",severity="critical"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareClusterGone",alertstate="firing"}', eval_time: 900s, exp_samples: [{labels: 'ALERTS{alertname="HotspareClusterGone",alertstate="firing",cluster="a",severity="critical"}', value: 1}]}
  - name: 'HotspareClusterGone does not fire while one node answers, also if that is scraped once a minute'
    interval: 1m
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x2 stale'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareClusterGone",alertstate="firing"}', eval_time: 15m}
  - name: 'HotspareNodeDown fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_nodes{cluster="a",slot="s1",state="dead"}', values: '1+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNodeDown",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareNodeDown",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareNodeDown",alertstate="firing"}', eval_time: 50s}
  - name: 'HotspareNodeDown does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_nodes{cluster="a",slot="s1",state="dead"}', values: '0+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNodeDown",alertstate="firing"}', eval_time: 120s}
  - name: 'HotspareNodeDown fires for a target that does not answer'
    interval: 10s
    input_series:
      - {series: 'up{job="hotspare",instance="n:1"}', values: '1+0x2 0+0x29'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNodeDown",alertstate="firing"}', eval_time: 60s}
      - {expr: 'ALERTS{alertname="HotspareNodeDown",alertstate="firing"}', eval_time: 110s, exp_samples: [{labels: 'ALERTS{alertname="HotspareNodeDown",alertstate="firing",instance="n:1",job="hotspare",severity="warning"}', value: 1}]}
  - name: 'HotspareNoPromotableStandby fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_promotable_standbys{cluster="a",slot="s1",partition="0"}', values: '0+0x60'}
      - {series: 'hotspare_under_replicated_partitions{cluster="a",slot="s1"}', values: '1+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNoPromotableStandby",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareNoPromotableStandby",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareNoPromotableStandby",alertstate="firing"}', eval_time: 50s}
  - name: 'HotspareNoPromotableStandby does not fire where no standby is configured'
    interval: 10s
    input_series:
      - {series: 'hotspare_promotable_standbys{cluster="a",slot="s1",partition="0"}', values: '0+0x60'}
      - {series: 'hotspare_under_replicated_partitions{cluster="a",slot="s1"}', values: '0+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNoPromotableStandby",alertstate="firing"}', eval_time: 120s}
  - name: 'HotspareNoPromotableStandby does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_promotable_standbys{cluster="a",slot="s1",partition="0"}', values: '2+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNoPromotableStandby",alertstate="firing"}', eval_time: 120s}
  - name: 'HotspareRedundancyReduced fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_failure_tolerance{cluster="a",slot="s1"}', values: '0+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareRedundancyReduced",alertstate="firing"}', eval_time: 310s, exp_samples: [{labels: 'ALERTS{alertname="HotspareRedundancyReduced",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareRedundancyReduced",alertstate="firing"}', eval_time: 290s}
  - name: 'HotspareRedundancyReduced does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_failure_tolerance{cluster="a",slot="s1"}', values: '1+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareRedundancyReduced",alertstate="firing"}', eval_time: 360s}
  - name: 'HotspareZoneCritical fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_critical_zones{cluster="a",slot="s1"}', values: '1+0x100'}
      - {series: 'hotspare_zones{cluster="a",slot="s1"}', values: '3+0x100'}
      - {series: 'hotspare_failure_tolerance{cluster="a",slot="s1"}', values: '1+0x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareZoneCritical",alertstate="firing"}', eval_time: 910s, exp_samples: [{labels: 'ALERTS{alertname="HotspareZoneCritical",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareZoneCritical",alertstate="firing"}', eval_time: 890s}
  - name: 'HotspareZoneCritical does not fire with two zones, nor beside HotspareRedundancyReduced'
    interval: 10s
    input_series:
      - {series: 'hotspare_critical_zones{cluster="a",slot="s1"}', values: '1+0x100'}
      - {series: 'hotspare_zones{cluster="a",slot="s1"}', values: '2+0x100'}
      - {series: 'hotspare_failure_tolerance{cluster="a",slot="s1"}', values: '1+0x100'}
      - {series: 'hotspare_critical_zones{cluster="b",slot="s1"}', values: '1+0x100'}
      - {series: 'hotspare_zones{cluster="b",slot="s1"}', values: '3+0x100'}
      - {series: 'hotspare_failure_tolerance{cluster="b",slot="s1"}', values: '0+0x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareZoneCritical",alertstate="firing"}', eval_time: 960s}
  - name: 'HotspareUnplannedFailover fires at the first event, resolves after its window, and is not fooled by series that end'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="process_dead",result="success"}', values: '0+0x4 1+0x9 stale'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s2",kind="failover",reason="process_dead",result="success"}', values: '0+0x4 1+0x199'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s3",kind="failover",reason="process_dead",result="success"}', values: '0+0x4 _x5 1+0x299'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing",cluster="a",reason="process_dead",severity="info"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing"}', eval_time: 200s, exp_samples: [{labels: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing",cluster="a",reason="process_dead",severity="info"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing"}', eval_time: 720s}
  - name: 'HotspareUnplannedFailover does not fire for what happened before, nor when a node comes back'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="process_dead",result="success"}', values: '7+0x399'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s2",kind="failover",reason="process_dead",result="success"}', values: '_x20 7+0x379'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s3",kind="failover",reason="process_dead",result="success"}', values: '7+0x29 _x30 7+0x339'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing"}', eval_time: 30s}
      - {expr: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing"}', eval_time: 230s}
      - {expr: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing"}', eval_time: 700s}
  - name: 'HotspareUnplannedFailover: neither switchovers nor what an operator asked for'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="switchover",reason="drain",result="success"}', values: '0+0x4 1+0x59'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="operator",result="success"}', values: '0+0x4 1+0x59'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing"}', eval_time: 100s}
  - name: 'HotspareFalseFailover fires at the first event, resolves after its window, and is not fooled by series that end'
    interval: 10s
    input_series:
      - {series: 'hotspare_false_failovers_total{cluster="a",slot="s1",reason="silent"}', values: '0+0x4 1+0x9 stale'}
      - {series: 'hotspare_false_failovers_total{cluster="a",slot="s2",reason="silent"}', values: '0+0x4 1+0x499'}
      - {series: 'hotspare_false_failovers_total{cluster="a",slot="s3",reason="silent"}', values: '0+0x4 _x5 1+0x299'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing",cluster="a",reason="silent",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing"}', eval_time: 200s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing",cluster="a",reason="silent",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing"}', eval_time: 3720s}
  - name: 'HotspareFalseFailover does not fire for what happened before, nor when a node comes back'
    interval: 10s
    input_series:
      - {series: 'hotspare_false_failovers_total{cluster="a",slot="s1",reason="silent"}', values: '7+0x399'}
      - {series: 'hotspare_false_failovers_total{cluster="a",slot="s2",reason="silent"}', values: '_x20 7+0x379'}
      - {series: 'hotspare_false_failovers_total{cluster="a",slot="s3",reason="silent"}', values: '7+0x29 _x30 7+0x339'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing"}', eval_time: 30s}
      - {expr: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing"}', eval_time: 230s}
      - {expr: 'ALERTS{alertname="HotspareFalseFailover",alertstate="firing"}', eval_time: 700s}
  - name: 'HotspareFailoverFailed fires at the first event, resolves after its window, and is not fooled by series that end'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="failed"}', values: '0+0x4 1+0x9 stale'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s2",kind="failover",reason="silent",result="failed"}', values: '0+0x4 1+0x199'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s3",kind="failover",reason="silent",result="failed"}', values: '0+0x4 _x5 1+0x299'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing",cluster="a",reason="silent",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing"}', eval_time: 200s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing",cluster="a",reason="silent",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing"}', eval_time: 720s}
  - name: 'HotspareFailoverFailed does not fire for what happened before, nor when a node comes back'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="failed"}', values: '7+0x399'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s2",kind="failover",reason="silent",result="failed"}', values: '_x20 7+0x379'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s3",kind="failover",reason="silent",result="failed"}', values: '7+0x29 _x30 7+0x339'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing"}', eval_time: 30s}
      - {expr: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing"}', eval_time: 230s}
      - {expr: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing"}', eval_time: 700s}
  - name: 'HotspareFailoverFailed does not fire when a whole cluster is stopped'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="switchover",reason="shutdown",result="failed"}', values: '0+0x4 2+0x99'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverFailed",alertstate="firing"}', eval_time: 70s}
  - name: 'HotspareFailoverFlapping fires at the first event, resolves after its window, and is not fooled by series that end'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_withheld_total{cluster="a",slot="s1",reason="antiflap"}', values: '0+0x4 1+0x9 stale'}
      - {series: 'hotspare_failovers_withheld_total{cluster="a",slot="s2",reason="antiflap"}', values: '0+0x4 1+0x199'}
      - {series: 'hotspare_failovers_withheld_total{cluster="a",slot="s3",reason="antiflap"}', values: '0+0x4 _x5 1+0x299'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing"}', eval_time: 200s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing"}', eval_time: 1020s}
  - name: 'HotspareFailoverFlapping does not fire for what happened before, nor when a node comes back'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_withheld_total{cluster="a",slot="s1",reason="antiflap"}', values: '7+0x399'}
      - {series: 'hotspare_failovers_withheld_total{cluster="a",slot="s2",reason="antiflap"}', values: '_x20 7+0x379'}
      - {series: 'hotspare_failovers_withheld_total{cluster="a",slot="s3",reason="antiflap"}', values: '7+0x29 _x30 7+0x339'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing"}', eval_time: 30s}
      - {expr: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing"}', eval_time: 230s}
      - {expr: 'ALERTS{alertname="HotspareFailoverFlapping",alertstate="firing"}', eval_time: 700s}
  - name: 'HotspareFailoverSlow (process_dead) fires for one above 0.25 s'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s2",failure="killed"}', values: '0.25x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s2",failure="silent"}', values: '0.6x499'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="process_dead",statistic="max_15m"}', values: '_x5 0.26x9 stale'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s2",reason="process_dead",statistic="max_15m"}', values: '_x5 0.26x89 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing",cluster="a",reason="process_dead",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 300s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing",cluster="a",reason="process_dead",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 1000s}
  - name: 'HotspareFailoverSlow (process_dead) does not fire for fast ones, whichever node tells of them'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s2",failure="killed"}', values: '0.25x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s2",failure="silent"}', values: '0.6x499'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="process_dead",statistic="max_15m"}', values: '_x5 0.1x9 stale'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s2",reason="process_dead",statistic="max_15m"}', values: '_x6 0.1x9 0.25x89'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 60s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 70s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 160s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 200s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 400s}
  - name: 'HotspareFailoverSlow (silent) fires for one above 0.6 s'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s2",failure="killed"}', values: '0.25x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s2",failure="silent"}', values: '0.6x499'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="silent",statistic="max_15m"}', values: '_x5 0.61x9 stale'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s2",reason="silent",statistic="max_15m"}', values: '_x5 0.61x89 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing",cluster="a",reason="silent",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 300s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing",cluster="a",reason="silent",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 1000s}
  - name: 'HotspareFailoverSlow (silent) does not fire for fast ones, whichever node tells of them'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s2",failure="killed"}', values: '0.25x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s2",failure="silent"}', values: '0.6x499'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="silent",statistic="max_15m"}', values: '_x5 0.1x9 stale'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s2",reason="silent",statistic="max_15m"}', values: '_x6 0.1x9 0.6x89'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 60s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 70s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 160s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 200s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 400s}
  - name: 'HotspareStateDivergence fires at the first event, resolves after its window, and is not fooled by series that end'
    interval: 10s
    input_series:
      - {series: 'hotspare_digest_checks_total{cluster="a",slot="s1",partition="0",result="different"}', values: '0+0x4 1+0x9 stale'}
      - {series: 'hotspare_digest_checks_total{cluster="a",slot="s2",partition="0",result="different"}', values: '0+0x4 1+0x499'}
      - {series: 'hotspare_digest_checks_total{cluster="a",slot="s3",partition="0",result="different"}', values: '0+0x4 _x5 1+0x299'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing"}', eval_time: 200s, exp_samples: [{labels: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing"}', eval_time: 3720s}
  - name: 'HotspareStateDivergence does not fire for what happened before, nor when a node comes back'
    interval: 10s
    input_series:
      - {series: 'hotspare_digest_checks_total{cluster="a",slot="s1",partition="0",result="different"}', values: '7+0x399'}
      - {series: 'hotspare_digest_checks_total{cluster="a",slot="s2",partition="0",result="different"}', values: '_x20 7+0x379'}
      - {series: 'hotspare_digest_checks_total{cluster="a",slot="s3",partition="0",result="different"}', values: '7+0x29 _x30 7+0x339'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing"}', eval_time: 30s}
      - {expr: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing"}', eval_time: 230s}
      - {expr: 'ALERTS{alertname="HotspareStateDivergence",alertstate="firing"}', eval_time: 700s}
  - name: 'HotspareReadingsUnaccounted fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_readings_unaccounted{cluster="a",slot="s1",partition="0"}', values: '3+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareReadingsUnaccounted",alertstate="firing"}', eval_time: 10s, exp_samples: [{labels: 'ALERTS{alertname="HotspareReadingsUnaccounted",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
  - name: 'HotspareReadingsUnaccounted does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_readings_unaccounted{cluster="a",slot="s1",partition="0"}', values: '0+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareReadingsUnaccounted",alertstate="firing"}', eval_time: 60s}
  - name: 'HotspareReadingsUnaccounted goes on when the active''s series ends'
    interval: 10s
    input_series:
      - {series: 'hotspare_readings_unaccounted{cluster="a",slot="s1",partition="0"}', values: '2+0x4 stale'}
      - {series: 'hotspare_readings_unaccounted{cluster="a",slot="s2",partition="0"}', values: '2+0x39'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareReadingsUnaccounted",alertstate="firing"}', eval_time: 200s, exp_samples: [{labels: 'ALERTS{alertname="HotspareReadingsUnaccounted",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
  - name: 'HotspareTwoActiveClaims fires for two at once'
    interval: 10s
    input_series:
      - {series: 'hotspare_active_claims{cluster="a",slot="s1",partition="0"}', values: '1+0x29'}
      - {series: 'hotspare_active_claims{cluster="a",slot="s2",partition="0"}', values: '1+0x29'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareTwoActiveClaims",alertstate="firing"}', eval_time: 50s}
      - {expr: 'ALERTS{alertname="HotspareTwoActiveClaims",alertstate="firing"}', eval_time: 80s, exp_samples: [{labels: 'ALERTS{alertname="HotspareTwoActiveClaims",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
  - name: 'HotspareTwoActiveClaims does not fire when one follows the other'
    interval: 10s
    input_series:
      - {series: 'hotspare_active_claims{cluster="a",slot="s1",partition="0"}', values: '1+0x7 0+0x29'}
      - {series: 'hotspare_active_claims{cluster="a",slot="s2",partition="0"}', values: '0+0x4 1+0x32'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareTwoActiveClaims",alertstate="firing"}', eval_time: 80s}
      - {expr: 'ALERTS{alertname="HotspareTwoActiveClaims",alertstate="firing"}', eval_time: 200s}
  - name: 'HotspareStandbyLag fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_standby_lag_seconds{cluster="a",slot="s1",partition="0"}', values: '3+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareStandbyLag",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareStandbyLag",alertstate="firing",cluster="a",partition="0",slot="s1",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareStandbyLag",alertstate="firing"}', eval_time: 50s}
  - name: 'HotspareStandbyLag does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_standby_lag_seconds{cluster="a",slot="s1",partition="0"}', values: '0.2+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareStandbyLag",alertstate="firing"}', eval_time: 120s}
  - name: 'HotspareInputLag fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_input_lag_seconds{cluster="a",slot="s1",partition="0"}', values: '40+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareInputLag",alertstate="firing"}', eval_time: 310s, exp_samples: [{labels: 'ALERTS{alertname="HotspareInputLag",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareInputLag",alertstate="firing"}', eval_time: 290s}
  - name: 'HotspareInputLag does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_input_lag_seconds{cluster="a",slot="s1",partition="0"}', values: '2+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareInputLag",alertstate="firing"}', eval_time: 360s}
  - name: 'HotspareReadingsRefused fires above one in a hundred, and goes on when the active''s series ends'
    interval: 10s
    input_series:
      - {series: 'hotspare_readings_total{cluster="a",slot="s1",partition="0",outcome="counted"}', values: '0+980x50 stale'}
      - {series: 'hotspare_readings_total{cluster="a",slot="s1",partition="0",outcome="late"}', values: '0+20x50 stale'}
      - {series: 'hotspare_readings_total{cluster="a",slot="s2",partition="0",outcome="counted"}', values: '0+980x120'}
      - {series: 'hotspare_readings_total{cluster="a",slot="s2",partition="0",outcome="late"}', values: '0+20x120'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareReadingsRefused",alertstate="firing"}', eval_time: 500s}
      - {expr: 'ALERTS{alertname="HotspareReadingsRefused",alertstate="firing"}', eval_time: 700s, exp_samples: [{labels: 'ALERTS{alertname="HotspareReadingsRefused",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareReadingsRefused",alertstate="firing"}', eval_time: 900s, exp_samples: [{labels: 'ALERTS{alertname="HotspareReadingsRefused",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
  - name: 'HotspareReadingsRefused fires for a small partition that rejects most of its readings'
    interval: 10s
    input_series:
      - {series: 'hotspare_readings_total{cluster="a",slot="s1",partition="0",outcome="counted"}', values: '0+9000x120'}
      - {series: 'hotspare_readings_total{cluster="a",slot="s1",partition="1",outcome="counted"}', values: '0+4x120'}
      - {series: 'hotspare_readings_total{cluster="a",slot="s1",partition="1",outcome="rejected"}', values: '0+6x120'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareReadingsRefused",alertstate="firing"}', eval_time: 900s, exp_samples: [{labels: 'ALERTS{alertname="HotspareReadingsRefused",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
  - name: 'HotspareReadingsRefused does not fire below'
    interval: 10s
    input_series:
      - {series: 'hotspare_readings_total{cluster="a",slot="s1",partition="0",outcome="counted"}', values: '0+995x120'}
      - {series: 'hotspare_readings_total{cluster="a",slot="s1",partition="0",outcome="rejected"}', values: '0+5x120'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareReadingsRefused",alertstate="firing"}', eval_time: 900s}
  - name: 'HotspareInputSilent fires once, also across a change of the leader'
    interval: 10s
    input_series:
      - {series: 'hotspare_silent_inputs{cluster="a",slot="s1"}', values: '0x5 1x5 stale'}
      - {series: 'hotspare_silent_inputs{cluster="a",slot="s2"}', values: '_x13 1x5'}
      - {series: 'hotspare_input_outages{cluster="a",slot="s1"}', values: '0x5 1x5 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareInputSilent",alertstate="firing"}', eval_time: 125s, exp_samples: [{labels: 'ALERTS{alertname="HotspareInputSilent",alertstate="firing",cluster="a",severity="critical"}', value: 1}]}
  - name: 'HotspareInputSilent does not fire for a topic without max_outage'
    interval: 10s
    input_series:
      - {series: 'hotspare_silent_inputs{cluster="a",slot="s1"}', values: '1x20'}
      - {series: 'hotspare_input_outages{cluster="a",slot="s1"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareInputSilent",alertstate="firing"}', eval_time: 150s}
  - name: 'HotspareInputSilent does not fire once records arrive again'
    interval: 10s
    input_series:
      - {series: 'hotspare_silent_inputs{cluster="a",slot="s1"}', values: '1x5 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareInputSilent",alertstate="firing"}', eval_time: 150s}
  - name: 'HotspareDevicesMissing fires, although the count is unknown during a failover'
    interval: 1m
    input_series:
      - {series: 'hotspare_devices_missing{cluster="a",slot="s1"}', values: '3x30 stale _ 3x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareDevicesMissing",alertstate="firing"}', eval_time: 65m, exp_samples: [{labels: 'ALERTS{alertname="HotspareDevicesMissing",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
  - name: 'HotspareDevicesMissing does not fire for devices that report soon'
    interval: 1m
    input_series:
      - {series: 'hotspare_devices_missing{cluster="a",slot="s1"}', values: '3x30 0x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareDevicesMissing",alertstate="firing"}', eval_time: 65m}
  - name: 'HotspareDeliveryFailing fires across the gap of a failover'
    interval: 10s
    input_series:
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="webhook"}', values: '1x8 0 0 1x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareDeliveryFailing",alertstate="firing"}', eval_time: 180s, exp_samples: [{labels: 'ALERTS{alertname="HotspareDeliveryFailing",alertstate="firing",cluster="a",receiver="webhook",severity="critical"}', value: 1}]}
  - name: 'HotspareDeliveryFailing does not fire for a restart of the receiver'
    interval: 10s
    input_series:
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="webhook"}', values: '0x9 1 1 1 0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareDeliveryFailing",alertstate="firing"}', eval_time: 180s}
  - name: 'HotspareDeliveryFailing is a warning for one Alertmanager of two'
    interval: 10s
    input_series:
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="alertmanager-a:9093"}', values: '1x20'}
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="alertmanager-b:9093"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'count by (severity) (ALERTS{alertname="HotspareDeliveryFailing",alertstate="firing"})', eval_time: 180s, exp_samples: [{labels: '{severity="warning"}', value: 1}]}
  - name: 'HotspareDeliveryFailing is critical if one node reaches no Alertmanager'
    interval: 10s
    input_series:
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="alertmanager-a:9093"}', values: '1x20'}
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="alertmanager-b:9093"}', values: '1x20'}
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="webhook"}', values: '0x20'}
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s2",receiver="alertmanager-a:9093"}', values: '0x20'}
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s2",receiver="alertmanager-b:9093"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'count by (severity) (ALERTS{alertname="HotspareDeliveryFailing",alertstate="firing"})', eval_time: 180s, exp_samples: [{labels: '{severity="critical"}', value: 2}]}
  - name: 'HotspareDeliveryFailing is critical for the webhook beside a working Alertmanager'
    interval: 10s
    input_series:
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="alertmanager-a:9093"}', values: '0x20'}
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="webhook"}', values: '1x20'}
    promql_expr_test:
      - {expr: 'count by (severity) (ALERTS{alertname="HotspareDeliveryFailing",alertstate="firing"})', eval_time: 180s, exp_samples: [{labels: '{severity="critical"}', value: 1}]}
  - name: 'HotspareDeliveryDropped fires for a refused event'
    interval: 10s
    input_series:
      - {series: 'hotspare_delivery_events_total{outcome="refused",cluster="a",slot="s1",receiver="webhook"}', values: '0x5 1x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareDeliveryDropped",alertstate="firing"}', eval_time: 180s, exp_samples: [{labels: 'ALERTS{alertname="HotspareDeliveryDropped",alertstate="firing",cluster="a",receiver="webhook",severity="warning"}', value: 1}]}
  - name: 'HotspareDeliveryDropped does not fire for delivered events'
    interval: 10s
    input_series:
      - {series: 'hotspare_delivery_events_total{outcome="delivered",cluster="a",slot="s1",receiver="webhook"}', values: '0x5 1x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareDeliveryDropped",alertstate="firing"}', eval_time: 180s}
  - name: 'HotspareAlarmRuleFailing fires once with the error, also across a failover'
    interval: 10s
    input_series:
      - {series: 'hotspare_alarm_failures_ongoing{cluster="a",slot="s1",alarm="r",error="division by zero"}', values: '5x9 stale'}
      - {series: 'hotspare_alarm_failures_ongoing{cluster="a",slot="s2",alarm="r",error="division by zero"}', values: '_x15 5x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareAlarmRuleFailing",alertstate="firing"}', eval_time: 250s, exp_samples: [{labels: 'ALERTS{alertname="HotspareAlarmRuleFailing",alertstate="firing",cluster="a",alarm="r",error="division by zero",severity="warning"}', value: 1}]}
  - name: 'HotspareAlarmRuleFailing does not fire for a few seconds of failures'
    interval: 10s
    input_series:
      - {series: 'hotspare_alarm_failures_ongoing{cluster="a",slot="s1",alarm="r",error="division by zero"}', values: '1x2 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareAlarmRuleFailing",alertstate="firing"}', eval_time: 190s}
  - name: 'HotspareKafkaUnreachable fires when the last contact stays where it was'
    interval: 10s
    input_series:
      - {series: 'hotspare_kafka_last_contact_timestamp_seconds{cluster="a",slot="s1"}', values: '0+10x5 50+0x19'}
      - {series: 'hotspare_kafka_last_contact_timestamp_seconds{cluster="a",slot="s2"}', values: '0+10x25'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareKafkaUnreachable",alertstate="firing"}', eval_time: 50s}
      - {expr: 'ALERTS{alertname="HotspareKafkaUnreachable",alertstate="firing"}', eval_time: 60s}
      - {expr: 'ALERTS{alertname="HotspareKafkaUnreachable",alertstate="firing"}', eval_time: 90s, exp_samples: [{labels: 'ALERTS{alertname="HotspareKafkaUnreachable",alertstate="firing",cluster="a",slot="s1",severity="warning"}', value: 1}]}
  - name: 'HotspareKafkaUnreachable does not fire while brokers answer, where nodes are scraped every 30 s'
    interval: 30s
    input_series:
      - {series: 'hotspare_kafka_last_contact_timestamp_seconds{cluster="a",slot="s1"}', values: '-0.25+30x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareKafkaUnreachable"}', eval_time: 320s}
      - {expr: 'ALERTS{alertname="HotspareKafkaUnreachable"}', eval_time: 350s}
  - name: 'HotspareKafkaUnreachable does not fire while brokers answer, where nodes are scraped once a minute'
    interval: 1m
    input_series:
      - {series: 'hotspare_kafka_last_contact_timestamp_seconds{cluster="a",slot="s1"}', values: '-0.25+60x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareKafkaUnreachable"}', eval_time: 350s}
  - name: 'HotspareKafkaUnreachable does not fire while brokers answer'
    interval: 10s
    input_series:
      - {series: 'hotspare_kafka_last_contact_timestamp_seconds{cluster="a",slot="s1"}', values: '0+10x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareKafkaUnreachable",alertstate="firing"}', eval_time: 200s}
  - name: 'HotspareTopicSettingWrong fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_topic_setting_wrong{cluster="a",slot="s1",topic="t",setting="segment.ms"}', values: '1+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareTopicSettingWrong",alertstate="firing"}', eval_time: 130s, exp_samples: [{labels: 'ALERTS{alertname="HotspareTopicSettingWrong",alertstate="firing",cluster="a",topic="t",setting="segment.ms",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareTopicSettingWrong",alertstate="firing"}', eval_time: 110s}
  - name: 'HotspareTopicSettingWrong does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_topic_setting_wrong{cluster="a",slot="s1",topic="t",setting="segment.ms"}', values: '0+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareTopicSettingWrong",alertstate="firing"}', eval_time: 180s}
  - name: 'HotspareTopicSettingWrong fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_topic_setting_wrong{cluster="a",slot="s1",topic="t",setting="cleanup.policy"}', values: '1+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareTopicSettingWrong",alertstate="firing"}', eval_time: 130s, exp_samples: [{labels: 'ALERTS{alertname="HotspareTopicSettingWrong",alertstate="firing",cluster="a",topic="t",setting="cleanup.policy",severity="critical"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareTopicSettingWrong",alertstate="firing"}', eval_time: 110s}
  - name: 'HotspareTopicSettingWrong does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_topic_setting_wrong{cluster="a",slot="s1",topic="t",setting="cleanup.policy"}', values: '0+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareTopicSettingWrong",alertstate="firing"}', eval_time: 180s}
  - name: 'HotspareNoQuorum fires when no node knows a leader'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '0+0x19'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '0+0x19'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNoQuorum",alertstate="firing"}', eval_time: 10s}
      - {expr: 'ALERTS{alertname="HotspareNoQuorum",alertstate="firing"}', eval_time: 30s, exp_samples: [{labels: 'ALERTS{alertname="HotspareNoQuorum",alertstate="firing",cluster="a",severity="critical"}', value: 1}]}
  - name: 'HotspareNoQuorum does not fire while one does'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '0+0x19'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1+0x19'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareNoQuorum",alertstate="firing"}', eval_time: 100s}
  - name: 'HotspareLeaderNotScraped fires when only followers with a leader are scraped'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '0x30'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x30'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s2"}', values: '1x9 stale'}
      - {series: 'hotspare_raft_is_leader{cluster="b",slot="s1"}', values: '0x30'}
      - {series: 'hotspare_raft_has_leader{cluster="b",slot="s1"}', values: '0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareLeaderNotScraped",alertstate="firing"}', eval_time: 200s}
      - {expr: 'ALERTS{alertname="HotspareLeaderNotScraped",alertstate="firing"}', eval_time: 240s, exp_samples: [{labels: 'ALERTS{alertname="HotspareLeaderNotScraped",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
  - name: 'HotspareUnplannedFailover does not fire for nodes that were shut down'
    interval: 10s
    input_series:
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="shutdown",result="success"}', values: '0x3 2x9'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 100s}
  - name: 'HotspareRaftLeaderChanges fires at four'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_leader_changes_total{cluster="a",slot="s1"}', values: '0+0x4 1+0x2 2+0x2 3+0x2 4+0x199'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareRaftLeaderChanges",alertstate="firing"}', eval_time: 100s}
      - {expr: 'ALERTS{alertname="HotspareRaftLeaderChanges",alertstate="firing"}', eval_time: 170s, exp_samples: [{labels: 'ALERTS{alertname="HotspareRaftLeaderChanges",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareRaftLeaderChanges",alertstate="firing"}', eval_time: 1200s}
  - name: 'HotspareRaftLeaderChanges does not fire for one failover'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_leader_changes_total{cluster="a",slot="s1"}', values: '0+0x4 1+0x199'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareRaftLeaderChanges",alertstate="firing"}', eval_time: 70s}
      - {expr: 'ALERTS{alertname="HotspareRaftLeaderChanges",alertstate="firing"}', eval_time: 300s}
  - name: 'HotspareRaftFsyncSlow fires when one in five takes longer than 50 ms'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_fsync_seconds_bucket{cluster="a",slot="s1",le="0.05"}', values: '0+8x60'}
      - {series: 'hotspare_raft_fsync_seconds_bucket{cluster="a",slot="s1",le="0.1"}', values: '0+10x60'}
      - {series: 'hotspare_raft_fsync_seconds_bucket{cluster="a",slot="s1",le="+Inf"}', values: '0+10x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareRaftFsyncSlow",alertstate="firing"}', eval_time: 280s}
      - {expr: 'ALERTS{alertname="HotspareRaftFsyncSlow",alertstate="firing"}', eval_time: 330s, exp_samples: [{labels: 'ALERTS{alertname="HotspareRaftFsyncSlow",alertstate="firing",cluster="a",slot="s1",severity="warning"}', value: 1}]}
  - name: 'HotspareRaftFsyncSlow does not fire for a fast disk'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_fsync_seconds_bucket{cluster="a",slot="s1",le="0.01"}', values: '0+10x60'}
      - {series: 'hotspare_raft_fsync_seconds_bucket{cluster="a",slot="s1",le="0.025"}', values: '0+10x60'}
      - {series: 'hotspare_raft_fsync_seconds_bucket{cluster="a",slot="s1",le="+Inf"}', values: '0+10x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareRaftFsyncSlow",alertstate="firing"}', eval_time: 500s}
  - name: 'HotspareCheckpointOld fires half an hour after the last one of all nodes'
    interval: 10s
    input_series:
      - {series: 'hotspare_checkpoint_last_timestamp_seconds{cluster="a",slot="s1",partition="0"}', values: '0+0x299'}
      - {series: 'hotspare_checkpoint_last_timestamp_seconds{cluster="a",slot="s2",partition="0"}', values: '100+0x299'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareCheckpointOld",alertstate="firing"}', eval_time: 2190s}
      - {expr: 'ALERTS{alertname="HotspareCheckpointOld",alertstate="firing"}', eval_time: 2230s, exp_samples: [{labels: 'ALERTS{alertname="HotspareCheckpointOld",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
  - name: 'HotspareCheckpointOld fires for a partition that commits and never had one, or whose writer has gone'
    interval: 1m
    input_series:
      - {series: 'hotspare_last_commit_timestamp_seconds{cluster="a",slot="s1",partition="0"}', values: '0+60x90'}
      - {series: 'hotspare_last_commit_timestamp_seconds{cluster="a",slot="s1",partition="1"}', values: '0+60x90'}
      - {series: 'hotspare_checkpoint_last_timestamp_seconds{cluster="a",slot="s2",partition="1"}', values: '0+60x10 stale'}
      - {series: 'hotspare_last_commit_timestamp_seconds{cluster="a",slot="s1",partition="2"}', values: '0+0x90'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareCheckpointOld",alertstate="firing"}', eval_time: 34m}
      - {expr: 'ALERTS{alertname="HotspareCheckpointOld",alertstate="firing"}', eval_time: 36m, exp_samples: [{labels: 'ALERTS{alertname="HotspareCheckpointOld",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
      - {expr: 'count(ALERTS{alertname="HotspareCheckpointOld",alertstate="firing",partition=~"0|1"})', eval_time: 47m, exp_samples: [{labels: '{}', value: 2}]}
      - {expr: 'ALERTS{alertname="HotspareCheckpointOld",partition="2"}', eval_time: 47m}
  - name: 'HotspareCheckpointOld does not fire while one node writes them'
    interval: 10s
    input_series:
      - {series: 'hotspare_checkpoint_last_timestamp_seconds{cluster="a",slot="s1",partition="0"}', values: '0+0x299'}
      - {series: 'hotspare_checkpoint_last_timestamp_seconds{cluster="a",slot="s2",partition="0"}', values: '0+10x300'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareCheckpointOld",alertstate="firing"}', eval_time: 2900s}
  - name: 'HotspareIdentityRejected fires and resolves'
    interval: 10s
    input_series:
      - {series: 'hotspare_peer_rejected_total{cluster="a",slot="s1",reason="cluster_id"}', values: '0+0x4 1+0x199'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareIdentityRejected",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareIdentityRejected",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareIdentityRejected",alertstate="firing",cluster="a",reason="cluster_id",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareIdentityRejected",alertstate="firing"}', eval_time: 800s}
  - name: 'HotspareIdentityRejected does not fire for old ones'
    interval: 10s
    input_series:
      - {series: 'hotspare_peer_rejected_total{cluster="a",slot="s1",reason="cluster_id"}', values: '4+0x99'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareIdentityRejected",alertstate="firing"}', eval_time: 500s}
  - name: 'HotspareIdentityRejected: a removed node may knock for a while, until it is stopped'
    interval: 10s
    input_series:
      - {series: 'hotspare_peer_rejected_total{cluster="a",slot="s1",reason="tombstoned"}', values: '0+0x5 0+10x15 150+0x100'}
      - {series: 'hotspare_peer_rejected_total{cluster="b",slot="s1",reason="tombstoned"}', values: '0+0x5 0+10x115'}
    promql_expr_test:
      - {expr: 'max by (cluster) (max_over_time(ALERTS{alertname="HotspareIdentityRejected"}[20m]))', eval_time: 350s}
      - {expr: 'max by (cluster) (max_over_time(ALERTS{alertname="HotspareIdentityRejected"}[20m]))', eval_time: 1200s, exp_samples: [{labels: '{cluster="b"}', value: 1}]}
  - name: 'HotspareConfigMismatch fires when it lasts, and not else'
    interval: 10s
    input_series:
      - {series: 'hotspare_config_mismatch{cluster="a",slot="s1"}', values: '1+0x90'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareConfigMismatch",alertstate="firing"}', eval_time: 610s, exp_samples: [{labels: 'ALERTS{alertname="HotspareConfigMismatch",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareConfigMismatch",alertstate="firing"}', eval_time: 590s}
  - name: 'HotspareConfigMismatch does not fire without cause'
    interval: 10s
    input_series:
      - {series: 'hotspare_config_mismatch{cluster="a",slot="s1"}', values: '0+0x90'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareConfigMismatch",alertstate="firing"}', eval_time: 660s}
  - name: 'HotsparePredictedFailoverSlow fires when a death would take too long for five minutes'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="killed"}', values: '0.3+0x60'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="silent"}', values: '0.36+0x60'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="switchover"}', values: '0.02+0x60'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="killed"}', values: '0.25x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="silent"}', values: '0.6x499'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing"}', eval_time: 310s, exp_samples: [{labels: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing"}', eval_time: 290s}
  - name: 'HotsparePredictedFailoverSlow fires when silence would, or when nobody could take over'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="killed"}', values: '0.05+0x40 Inf+0x40'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="silent"}', values: '0.7+0x40 Inf+0x40'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="killed"}', values: '0.25x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="silent"}', values: '0.6x499'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing"}', eval_time: 310s, exp_samples: [{labels: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing"}', eval_time: 800s, exp_samples: [{labels: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
  - name: 'HotsparePredictedFailoverSlow does not fire within the objectives, nor for what passes'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x499'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="killed"}', values: '0.05+0x19 0.3+0x19 0.05+0x30'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="silent"}', values: '0.36+0x70'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="switchover"}', values: '3+0x70'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="killed"}', values: '0.25x499'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="silent"}', values: '0.6x499'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing"}', eval_time: 390s}
      - {expr: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing"}', eval_time: 600s}
  - name: 'HotsparePredictedFailoverSlow compares with the objectives that the nodes tell'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x80'}
      - {series: 'hotspare_raft_has_leader{cluster="b",slot="s1"}', values: '1x80'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="killed"}', values: '0.5x80'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="silent"}', values: '2x80'}
      - {series: 'hotspare_failover_objective_seconds{cluster="b",slot="s1",failure="killed"}', values: '0.1x80'}
      - {series: 'hotspare_failover_objective_seconds{cluster="b",slot="s1",failure="silent"}', values: '0.6x80'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="killed"}', values: '0.4x80'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="a",slot="s1",scenario="silent"}', values: '1.5x40 2.5x40'}
      - {series: 'hotspare_failover_predicted_seconds{cluster="b",slot="s1",scenario="killed"}', values: '0.2x40 0.05x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing"}', eval_time: 400s, exp_samples: [{labels: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing",cluster="b",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing"}', eval_time: 750s, exp_samples: [{labels: 'ALERTS{alertname="HotsparePredictedFailoverSlow",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
  - name: 'HotspareFailoverSlow compares with the objectives that the nodes tell'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x80'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="killed"}', values: '0.4x80'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="silent"}', values: '1x80'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s1"}', values: '1x80'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="process_dead",statistic="max_15m"}', values: '_x5 0.4x14 0.5x59'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="silent",statistic="max_15m"}', values: '_x5 1x74'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 150s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 250s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing",cluster="a",reason="process_dead",severity="warning"}', value: 1}]}
  - name: 'HotspareFailoverSlow keeps the objectives while no leader is scraped, and has its own for a stall'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x20'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s2"}', values: '1x20'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="killed"}', values: '5x5 stale'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="stalled"}', values: '5.6x5 stale'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s2",reason="process_dead",statistic="max_15m"}', values: '1x20'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s2",reason="stalled",statistic="max_15m"}', values: '5.2x12 6x7'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 100s}
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 190s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing",cluster="a",reason="stalled",severity="warning"}', value: 1}]}
  - name: 'HotspareFailoverSlow keeps firing when the nodes restart without a quorum, and so without history or objectives'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x9 0x20'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="silent"}', values: '0.6x9 stale'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s1"}', values: '1x9 stale'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="silent",statistic="max_15m"}', values: '_x5 1.7x4 stale'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s1",kind="failover",reason="silent",le="0.6"}', values: '0x9 stale'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s1",kind="failover",reason="silent",le="2.5"}', values: '0x4 1x4 stale'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s1",kind="failover",reason="silent",le="+Inf"}', values: '0x4 1x4 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing"}', eval_time: 200s, exp_samples: [{labels: 'ALERTS{alertname="HotspareFailoverSlow",alertstate="firing",cluster="a",reason="silent",severity="warning"}', value: 1}]}
  - name: 'HotspareInvariantViolated fires at the first violation on any node, and resolves after its window'
    interval: 10s
    input_series:
      - {series: 'hotspare_invariant_violations_total{cluster="a",slot="s1",invariant="conservation"}', values: '0+0x399'}
      - {series: 'hotspare_invariant_violations_total{cluster="a",slot="s2",invariant="conservation"}', values: '0+0x4 1+0x394'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareInvariantViolated",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareInvariantViolated",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareInvariantViolated",alertstate="firing",cluster="a",invariant="conservation",severity="critical"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareInvariantViolated",alertstate="firing"}', eval_time: 3720s}
  - name: 'HotspareInvariantViolated does not fire for what happened before, nor when a node is restarted'
    interval: 10s
    input_series:
      - {series: 'hotspare_invariant_violations_total{cluster="a",slot="s1",invariant="conservation"}', values: '3+0x39 0+0x99'}
      - {series: 'hotspare_invariant_violations_total{cluster="a",slot="s2",invariant="conservation"}', values: '0+0x139'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareInvariantViolated",alertstate="firing"}', eval_time: 60s}
      - {expr: 'ALERTS{alertname="HotspareInvariantViolated",alertstate="firing"}', eval_time: 900s}
  - name: 'HotspareStateMemory fires when a node''s states together are near the limit'
    interval: 10s
    input_series:
      - {series: 'hotspare_state_bytes{cluster="a",slot="s1",partition="0"}', values: '500+0x60'}
      - {series: 'hotspare_state_bytes{cluster="a",slot="s1",partition="1"}', values: '450+0x60'}
      - {series: 'hotspare_state_bytes_limit{cluster="a",slot="s1"}', values: '1000+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareStateMemory",alertstate="firing"}', eval_time: 310s, exp_samples: [{labels: 'ALERTS{alertname="HotspareStateMemory",alertstate="firing",cluster="a",slot="s1",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareStateMemory",alertstate="firing"}', eval_time: 290s}
  - name: 'HotspareStateMemory does not fire below, nor where there is no limit'
    interval: 10s
    input_series:
      - {series: 'hotspare_state_bytes{cluster="a",slot="s1",partition="0"}', values: '500+0x60'}
      - {series: 'hotspare_state_bytes{cluster="a",slot="s1",partition="1"}', values: '390+0x60'}
      - {series: 'hotspare_state_bytes_limit{cluster="a",slot="s1"}', values: '1000+0x60'}
      - {series: 'hotspare_state_bytes{cluster="a",slot="s2",partition="0"}', values: '500+0x60'}
      - {series: 'hotspare_state_bytes_limit{cluster="a",slot="s2"}', values: '0+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareStateMemory",alertstate="firing"}', eval_time: 590s}
  - name: 'HotspareStateLimit fires before the limit is reached'
    interval: 10s
    input_series:
      - {series: 'hotspare_state_limit_ratio{cluster="a",slot="s1",partition="0"}', values: '0.85+0x12'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareStateLimit",alertstate="firing"}', eval_time: 90s, exp_samples: [{labels: 'ALERTS{alertname="HotspareStateLimit",alertstate="firing",cluster="a",partition="0",severity="warning"}', value: 1}]}
  - name: 'HotspareStateLimit does not fire while there is room'
    interval: 10s
    input_series:
      - {series: 'hotspare_state_limit_ratio{cluster="a",slot="s1",partition="0"}', values: '0.75+0x12'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareStateLimit",alertstate="firing"}', eval_time: 90s}
  - name: 'HotspareMemoryLow fires before the limit is reached'
    interval: 10s
    input_series:
      - {series: 'hotspare_memory_limit_ratio{cluster="a",slot="s1"}', values: '0.85+0x12'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareMemoryLow",alertstate="firing"}', eval_time: 90s, exp_samples: [{labels: 'ALERTS{alertname="HotspareMemoryLow",alertstate="firing",cluster="a",slot="s1",severity="warning"}', value: 1}]}
  - name: 'HotspareMemoryLow does not fire while there is room'
    interval: 10s
    input_series:
      - {series: 'hotspare_memory_limit_ratio{cluster="a",slot="s1"}', values: '0.75+0x12'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareMemoryLow",alertstate="firing"}', eval_time: 90s}
  - name: 'HotsparePausedTooLong fires after an hour, whichever nodes tell of it'
    interval: 10s
    input_series:
      - {series: 'hotspare_paused{cluster="a",slot="s1"}', values: '1+0x100 stale'}
      - {series: 'hotspare_paused{cluster="a",slot="s2"}', values: '1+0x499'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotsparePausedTooLong",alertstate="firing"}', eval_time: 3590s}
      - {expr: 'ALERTS{alertname="HotsparePausedTooLong",alertstate="firing"}', eval_time: 3610s, exp_samples: [{labels: 'ALERTS{alertname="HotsparePausedTooLong",alertstate="firing",cluster="a",severity="warning"}', value: 1}]}
  - name: 'HotsparePausedTooLong does not fire for a pause that ends before'
    interval: 10s
    input_series:
      - {series: 'hotspare_paused{cluster="a",slot="s1"}', values: '1+0x300 0+0x199'}
      - {series: 'hotspare_paused{cluster="a",slot="s2"}', values: '1+0x300 0+0x199'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotsparePausedTooLong",alertstate="firing"}', eval_time: 3610s}
      - {expr: 'ALERTS{alertname="HotsparePausedTooLong",alertstate="firing"}', eval_time: 4500s}
  - name: 'records follow the survivors: no jump and no reset when the active''s series ends'
    interval: 10s
    input_series:
      - {series: 'hotspare_readings_total{cluster="a",slot="s1",partition="0",outcome="counted"}', values: '0+100x30 stale'}
      - {series: 'hotspare_readings_total{cluster="a",slot="s2",partition="0",outcome="counted"}', values: '0+100x90'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="success"}', values: '0+0x9 1+0x9 stale'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s2",kind="failover",reason="silent",result="success"}', values: '0+0x9 1+0x79'}
      - {series: 'hotspare_unavailable_seconds_total{cluster="a",slot="s1",kind="failover"}', values: '0+0x9 3+0x9 stale'}
      - {series: 'hotspare_unavailable_seconds_total{cluster="a",slot="s2",kind="failover"}', values: '0+0x9 3+0x79'}
      - {series: 'hotspare_partitions{cluster="a",slot="s2",state="active"}', values: '3+0x89'}
      - {series: 'hotspare_partitions{cluster="a",slot="s2",state="no_active"}', values: '1+0x89'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s2",kind="failover",reason="silent",le="0.25"}', values: '0+0x9 0+0x79'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s2",kind="failover",reason="silent",le="0.4"}', values: '0+0x9 1+0x79'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s2",kind="failover",reason="silent",le="+Inf"}', values: '0+0x9 1+0x79'}
      - {series: 'hotspare_standby_lag_seconds{cluster="a",slot="s1",partition="0"}', values: '0.5+0x89'}
      - {series: 'hotspare_standby_lag_seconds{cluster="a",slot="s2",partition="0"}', values: '2+0x89'}
    promql_expr_test:
      - {expr: 'cluster_partition_outcome:hotspare_readings:rate1m', eval_time: 200s, exp_samples: [{labels: 'cluster_partition_outcome:hotspare_readings:rate1m{cluster="a",partition="0",outcome="counted"}', value: 10}]}
      - {expr: 'cluster_partition_outcome:hotspare_readings:rate1m', eval_time: 310s, exp_samples: [{labels: 'cluster_partition_outcome:hotspare_readings:rate1m{cluster="a",partition="0",outcome="counted"}', value: 10}]}
      - {expr: 'cluster_partition_outcome:hotspare_readings:rate1m', eval_time: 320s, exp_samples: [{labels: 'cluster_partition_outcome:hotspare_readings:rate1m{cluster="a",partition="0",outcome="counted"}', value: 10}]}
      - {expr: 'cluster_partition_outcome:hotspare_readings:rate1m', eval_time: 350s, exp_samples: [{labels: 'cluster_partition_outcome:hotspare_readings:rate1m{cluster="a",partition="0",outcome="counted"}', value: 10}]}
      - {expr: 'cluster_partition_outcome:hotspare_readings:rate1m', eval_time: 800s, exp_samples: [{labels: 'cluster_partition_outcome:hotspare_readings:rate1m{cluster="a",partition="0",outcome="counted"}', value: 10}]}
      - {expr: 'round(cluster_kind_reason:hotspare_failovers:increase1h, 0.1)', eval_time: 800s, exp_samples: [{labels: '{cluster="a",kind="failover",reason="silent"}', value: 1}]}
      - {expr: 'cluster_partition:hotspare_standby_lag_seconds:max', eval_time: 800s, exp_samples: [{labels: 'cluster_partition:hotspare_standby_lag_seconds:max{cluster="a",partition="0"}', value: 2}]}
      - {expr: 'round((1 - cluster:hotspare_availability:ratio30d) * 3 * 300 * 4)', eval_time: 800s, exp_samples: [{labels: '{cluster="a"}', value: 3}]}
      - {expr: 'round(cluster_reason:hotspare_failover_duration_seconds:p50_30d, 0.001)', eval_time: 800s, exp_samples: [{labels: '{cluster="a",reason="silent"}', value: 0.325}]}
      - {expr: 'round(cluster_reason:hotspare_failover_duration_seconds:p99_30d, 0.001)', eval_time: 800s, exp_samples: [{labels: '{cluster="a",reason="silent"}', value: 0.399}]}
  - name: 'availability counts the time in which the cluster was observed: five minutes of the first two hours'
    interval: 1m
    input_series:
      - {series: 'hotspare_unavailable_seconds_total{cluster="a",slot="s1",kind="failover"}', values: '0x60 300x60'}
      - {series: 'hotspare_partitions{cluster="a",slot="s1",state="active"}', values: '1x120'}
    promql_expr_test:
      - {expr: 'round(cluster:hotspare_availability:ratio30d, 0.001)', eval_time: 119m, exp_samples: [{labels: '{cluster="a"}', value: 0.958}]}
  - name: 'records are exact while a node exports its history, and estimates while all nodes are down'
    interval: 1m
    input_series:
      - {series: 'hotspare_failovers_last_hour{cluster="a",slot="s1",kind="failover",reason="silent"}', values: '0x4 1x7 stale'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="success"}', values: '0x4 1x7 stale'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s1"}', values: '1x4 0.99x7 stale'}
      - {series: 'hotspare_unavailable_seconds_total{cluster="a",slot="s1",kind="failover"}', values: '0x4 7x7 stale'}
      - {series: 'hotspare_partitions{cluster="a",slot="s1",state="active"}', values: '1x12 stale'}
    promql_expr_test:
      - {expr: 'round(cluster_kind_reason:hotspare_failovers:increase1h, 0.001)', eval_time: 11m, exp_samples: [{labels: '{cluster="a",kind="failover",reason="silent"}', value: 1}]}
      - {expr: 'round(cluster:hotspare_availability:ratio30d, 0.001)', eval_time: 11m, exp_samples: [{labels: '{cluster="a"}', value: 0.99}]}
      - {expr: 'round(cluster_kind_reason:hotspare_failovers:increase1h)', eval_time: 21m, exp_samples: [{labels: '{cluster="a",kind="failover",reason="silent"}', value: 1}]}
      - {expr: 'round(cluster:hotspare_availability:ratio30d, 0.001)', eval_time: 21m, exp_samples: [{labels: '{cluster="a"}', value: 0.992}]}
  - name: 'A drill (cluster a) fires no alert about what it does on purpose, an outage does, and so does a failover after the drill'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x420'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="success"}', values: '0+0x4 1+0x394 2+0x19'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="failed"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_false_failovers_total{cluster="a",slot="s1",reason="silent"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s1",kind="failover",reason="silent",le="0.6"}', values: '0x420'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s1",kind="failover",reason="silent",le="2.5"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="a",slot="s1",kind="failover",reason="silent",le="+Inf"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_drill_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="success"}', values: '_x5 1+0x414'}
      - {series: 'hotspare_drill_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="failed"}', values: '_x5 1+0x414'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="silent",statistic="drill_max_15m"}', values: '_x5 1.7x90'}
      - {series: 'hotspare_availability_ratio{cluster="a",slot="s1"}', values: '1x420'}
      - {series: 'hotspare_drill_false_failovers_total{cluster="a",slot="s1",reason="silent"}', values: '_x5 1+0x414'}
      - {series: 'hotspare_raft_leader_changes_total{cluster="a",slot="s1"}', values: '0+0x4 4+0x414'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="0",role="active"}', values: '1+0x4 0+0x4 1+0x410'}
      - {series: 'hotspare_raft_has_leader{cluster="b",slot="s1"}', values: '1x420'}
      - {series: 'hotspare_failovers_total{cluster="b",slot="s1",kind="failover",reason="silent",result="success"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_failovers_total{cluster="b",slot="s1",kind="failover",reason="silent",result="failed"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_false_failovers_total{cluster="b",slot="s1",reason="silent"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="b",slot="s1",kind="failover",reason="silent",le="0.6"}', values: '0x420'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="b",slot="s1",kind="failover",reason="silent",le="2.5"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_failover_duration_seconds_bucket{cluster="b",slot="s1",kind="failover",reason="silent",le="+Inf"}', values: '0+0x4 1+0x414'}
      - {series: 'hotspare_raft_leader_changes_total{cluster="b",slot="s1"}', values: '0+0x4 4+0x414'}
      - {series: 'hotspare_replica_role{cluster="b",slot="s1",partition="0",role="active"}', values: '1x420'}
      - {series: 'hotspare_drill_running{cluster="a",slot="s1"}', values: '0+0x1 1+0x8 0+0x409'}
      - {series: 'hotspare_drill_last_timestamp_seconds{cluster="a",slot="s1",scenario="freeze"}', values: '_x11 110+0x409'}
      - {series: 'hotspare_drill_running{cluster="b",slot="s1"}', values: '0x420'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="killed"}', values: '0.25x420'}
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="silent"}', values: '0.6x420'}
      - {series: 'hotspare_failover_objective_seconds{cluster="b",slot="s1",failure="killed"}', values: '0.25x420'}
      - {series: 'hotspare_failover_objective_seconds{cluster="b",slot="s1",failure="silent"}', values: '0.6x420'}
      - {series: 'hotspare_availability_ratio{cluster="b",slot="s1"}', values: '1x420'}
      - {series: 'hotspare_failover_recent_seconds{cluster="b",slot="s1",reason="silent",statistic="max_15m"}', values: '_x5 1.7x89 stale'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0x4 1x4 0x410'}
    promql_expr_test:
      - {expr: 'max by (cluster, alertname) (max_over_time(ALERTS{alertstate="firing"}[1h6m]))', eval_time: 3950s, exp_samples: [{labels: '{alertname="HotsparePartitionStalled",cluster="a"}', value: 1}, {labels: '{alertname="HotspareNoActive",cluster="a"}', value: 1}, {labels: '{alertname="HotspareUnplannedFailover",cluster="b"}', value: 1}, {labels: '{alertname="HotspareFalseFailover",cluster="b"}', value: 1}, {labels: '{alertname="HotspareFailoverSlow",cluster="b"}', value: 1}, {labels: '{alertname="HotspareFailoverFailed",cluster="b"}', value: 1}, {labels: '{alertname="HotspareRaftLeaderChanges",cluster="b"}', value: 1}]}
      - {expr: 'ALERTS{cluster="a",alertstate="firing"}', eval_time: 4010s, exp_samples: [{labels: 'ALERTS{alertname="HotspareUnplannedFailover",alertstate="firing",cluster="a",reason="silent",severity="info"}', value: 1}]}
  - name: 'A failover that the drill did not cause fires during the drill'
    interval: 10s
    input_series:
      - {series: 'hotspare_drill_running{cluster="a",slot="s1"}', values: '1x9'}
      - {series: 'hotspare_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="success"}', values: '0 0 1 1 1 2x4'}
      - {series: 'hotspare_drill_failovers_total{cluster="a",slot="s1",kind="failover",reason="silent",result="success"}', values: '_ _ 1x7'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 40s}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 60s, exp_samples: [{labels: '{alertname="HotspareUnplannedFailover"}', value: 1}]}
  - name: 'HotspareDrillOverdue fires 35 days after the last finished drill of any scenario, and not for clusters without drills'
    interval: 10s
    input_series:
      - {series: 'hotspare_drill_last_timestamp_seconds{cluster="a",slot="s1",scenario="kill"}', values: '-3023900+0x14 150+0x5'}
      - {series: 'hotspare_drill_last_timestamp_seconds{cluster="a",slot="s1",scenario="freeze"}', values: '-9999999+0x20'}
      - {series: 'hotspare_drill_running{cluster="a",slot="s1"}', values: '0+0x11 1+0x8'}
      - {series: 'hotspare_drill_running{cluster="b",slot="s1"}', values: '0+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareDrillOverdue",alertstate="firing"}', eval_time: 90s}
      - {expr: 'ALERTS{alertname="HotspareDrillOverdue",alertstate="firing"}', eval_time: 140s, exp_samples: [{labels: 'ALERTS{alertname="HotspareDrillOverdue",alertstate="firing",cluster="a",severity="info"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareDrillOverdue",alertstate="firing"}', eval_time: 150s}
  - name: 'HotspareDrillFailed fires at the first failure, whose counter was not there before, and not for what passed or failed long ago'
    interval: 10s
    input_series:
      - {series: 'hotspare_drills_total{cluster="a",slot="s1",scenario="kill",verdict="fail"}', values: '_x5 1+0x20'}
      - {series: 'hotspare_drill_last_timestamp_seconds{cluster="a",slot="s1",scenario="kill"}', values: '_x5 50+0x20'}
      - {series: 'hotspare_drills_total{cluster="a",slot="s1",scenario="freeze",verdict="pass"}', values: '_x5 1+0x20'}
      - {series: 'hotspare_drill_last_timestamp_seconds{cluster="a",slot="s1",scenario="freeze"}', values: '_x5 50+0x20'}
      - {series: 'hotspare_drills_total{cluster="b",slot="s1",scenario="kill",verdict="fail"}', values: '3+0x20'}
      - {series: 'hotspare_drill_last_timestamp_seconds{cluster="b",slot="s1",scenario="kill"}', values: '-90000+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareDrillFailed",alertstate="firing"}', eval_time: 40s}
      - {expr: 'ALERTS{alertname="HotspareDrillFailed",alertstate="firing"}', eval_time: 60s, exp_samples: [{labels: 'ALERTS{alertname="HotspareDrillFailed",alertstate="firing",cluster="a",scenario="kill",severity="warning"}', value: 1}]}
  - name: 'HotspareOutputsLost names the windows once, while any node shows the loss'
    interval: 10s
    input_series:
      - {series: 'hotspare_outputs_lost_timestamp_seconds{cluster="a",slot="s1",detail="partition 1: window 14:00 of pump"}', values: '_ _ 15x5 stale'}
      - {series: 'hotspare_outputs_lost_timestamp_seconds{cluster="a",slot="s2",detail="partition 1: window 14:00 of pump"}', values: '_ _ 15x5 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareOutputsLost",alertstate="firing"}', eval_time: 20s, exp_samples: [{labels: 'ALERTS{alertname="HotspareOutputsLost",alertstate="firing",cluster="a",detail="partition 1: window 14:00 of pump",severity="critical"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareOutputsLost",alertstate="firing"}', eval_time: 10s}
      - {expr: 'ALERTS{alertname="HotspareOutputsLost",alertstate="firing"}', eval_time: 100s}
  - name: 'HotspareKafkaIncident fires for an hour after a repair, and not for a loss'
    interval: 10s
    input_series:
      - {series: 'hotspare_incident_last_timestamp_seconds{cluster="a",slot="s1",kind="changelog_reseeded"}', values: '-3540x12'}
      - {series: 'hotspare_incident_last_timestamp_seconds{cluster="a",slot="s1",kind="outputs_lost"}', values: '-3540x12'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareKafkaIncident",alertstate="firing"}', eval_time: 50s, exp_samples: [{labels: 'ALERTS{alertname="HotspareKafkaIncident",alertstate="firing",cluster="a",kind="changelog_reseeded",severity="info"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareKafkaIncident",alertstate="firing"}', eval_time: 70s}
  - name: 'HotspareRaftStopped fires when it lasts, until Raft resumes'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_stopped{cluster="a",slot="s1"}', values: '1x5 0x5'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareRaftStopped",alertstate="firing"}', eval_time: 40s, exp_samples: [{labels: 'ALERTS{alertname="HotspareRaftStopped",alertstate="firing",cluster="a",slot="s1",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareRaftStopped",alertstate="firing"}', eval_time: 20s}
      - {expr: 'ALERTS{alertname="HotspareRaftStopped",alertstate="firing"}', eval_time: 70s}
  - name: 'HotspareCertificateExpiring fires until the certificate is renewed'
    interval: 10s
    input_series:
      - {series: 'hotspare_certificate_problems{cluster="a",slot="s1"}', values: '1x7 0x3'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HotspareCertificateExpiring",alertstate="firing"}', eval_time: 70s, exp_samples: [{labels: 'ALERTS{alertname="HotspareCertificateExpiring",alertstate="firing",cluster="a",slot="s1",severity="warning"}', value: 1}]}
      - {expr: 'ALERTS{alertname="HotspareCertificateExpiring",alertstate="firing"}', eval_time: 50s}
      - {expr: 'ALERTS{alertname="HotspareCertificateExpiring",alertstate="firing"}', eval_time: 90s}
  - name: 'A Kafka outage is one alert, and a stall with a working Kafka is HotsparePartitionStalled'
    interval: 10s
    input_series:
      - {series: 'hotspare_kafka_last_contact_timestamp_seconds{cluster="a",slot="s1"}', values: '0x9 100+10x5'}
      - {series: 'hotspare_kafka_last_contact_timestamp_seconds{cluster="a",slot="s2"}', values: '0x9 100+10x5'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="0",role="active"}', values: '0x9 1x5'}
      - {series: 'hotspare_standby_lag_seconds{cluster="a",slot="s2",partition="0"}', values: '0+10x9 0x5'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '1x15'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS)', eval_time: 90s, exp_samples: [{labels: '{alertname="HotspareKafkaUnreachable"}', value: 1}]}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 150s, exp_samples: [{labels: '{alertname="HotsparePartitionStalled"}', value: 1}]}
  - name: 'One page for two nodes that return with empty volumes'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '0x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1 1 0x10'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0 0 4x10'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s2"}', values: '1 1 stale 0x9'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1 1 stale 0x9'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s2"}', values: '0 0 stale 0x9'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s3"}', values: '0 0 stale 0x9'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s3"}', values: '1 1 stale 0x9'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s3"}', values: '0 0 stale 0x9'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 2m, exp_samples: [{labels: '{alertname="HotspareNoQuorum"}', value: 1}]}
  - name: 'One page for two frozen nodes'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1 1 0x10'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0 0 0 2x9'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s2"}', values: '0 0 stale'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1 1 stale'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s2"}', values: '0 0 stale'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 2m, exp_samples: [{labels: '{alertname="HotspareNoQuorum"}', value: 1}]}
  - name: 'One page if all nodes die and one returns'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '1 1 stale 0x9'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1 1 stale 0x9'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0 0 stale 1 3x8'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 2m, exp_samples: [{labels: '{alertname="HotspareNoQuorum"}', value: 1}]}
  - name: 'One page for a kill during a pause'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0 0 2x10'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s2"}', values: '0x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s2"}', values: '0 0 2x10'}
      - {series: 'hotspare_paused{cluster="a",slot="s1"}', values: '1x12'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 2m, exp_samples: [{labels: '{alertname="HotsparePartitionStalled"}', value: 1}]}
  - name: 'No page for a cold restore of a few seconds'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0 0 1 0x9'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s2"}', values: '0x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s2"}', values: '0 0 1 0x9'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 2m}
  - name: 'One page for a stopped partition if Prometheus reaches a leader without a quorum, but not the new leader'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '0x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0x12'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s2"}', values: '0x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s2"}', values: '1x12'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 2m, exp_samples: [{labels: '{alertname="HotsparePartitionStalled"}', value: 1}]}
  - name: 'No page for an active on a leader that is not scraped'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '0x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0x12'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s2"}', values: '0x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '1x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s2"}', values: '0x12'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s2",partition="0",role="active"}', values: '0x12'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 2m}
  - name: 'No page for what only a node without a quorum, or one follower, believes'
    interval: 10s
    input_series:
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '1x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '0x12'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s2"}', values: '0x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s2"}', values: '0x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s2"}', values: '2x12'}
      - {series: 'hotspare_raft_is_leader{cluster="a",slot="s3"}', values: '0x12'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s3"}', values: '1x12'}
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s3"}', values: '1x12'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 2m}
  - name: 'HotspareFailoverSlow compares the exact duration with an objective between two bucket bounds'
    interval: 10s
    input_series:
      - {series: 'hotspare_failover_objective_seconds{cluster="a",slot="s1",failure="silent"}', values: '2x9'}
      - {series: 'hotspare_failover_recent_seconds{cluster="a",slot="s1",reason="silent",statistic="max_15m"}', values: '1.1x4 2.1x4'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 40s}
      - {expr: 'count by (alertname) (ALERTS)', eval_time: 70s, exp_samples: [{labels: '{alertname="HotspareFailoverSlow"}', value: 1}]}
  - name: 'One page for refused commits'
    interval: 10s
    input_series:
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '2x30'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="0",role="active"}', values: '1x9 0x9 1x10'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="1",role="active"}', values: '0x30'}
      - {series: 'hotspare_promotable_standbys{cluster="a",slot="s1",partition="0"}', values: '0x30'}
      - {series: 'hotspare_under_replicated_partitions{cluster="a",slot="s1"}', values: '2x30'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 5m, exp_samples: [{labels: '{alertname="HotsparePartitionStalled"}', value: 1}]}
  - name: 'One page for a recreated topic'
    interval: 10s
    input_series:
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '2x30'}
      - {series: 'hotspare_topic_setting_wrong{cluster="a",slot="s1",topic="t",setting="topic_id"}', values: '1x30'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 5m, exp_samples: [{labels: '{alertname="HotsparePartitionStalled"}', value: 1}]}
  - name: 'One page for two dead nodes'
    interval: 10s
    input_series:
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="0",role="active"}', values: '1x9 0x9 1x10'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="1",role="active"}', values: '0x30'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '0x30'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 5m, exp_samples: [{labels: '{alertname="HotspareNoQuorum"}', value: 1}]}
  - name: 'One page for a lost network'
    interval: 10s
    input_series:
      - {series: 'hotspare_unavailable_partitions{cluster="a",slot="s1"}', values: '2x30'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="0",role="active"}', values: '1x9 0x9 1x10'}
      - {series: 'hotspare_replica_role{cluster="a",slot="s1",partition="1",role="active"}', values: '0x30'}
      - {series: 'hotspare_raft_has_leader{cluster="a",slot="s1"}', values: '0x30'}
      - {series: 'hotspare_kafka_last_contact_timestamp_seconds{cluster="a",slot="s1"}', values: '0x30'}
      - {series: 'hotspare_delivery_failing{cluster="a",slot="s1",receiver="webhook"}', values: '1x30'}
    promql_expr_test:
      - {expr: 'count by (alertname) (max_over_time(ALERTS{severity="critical",alertstate="firing"}[5m]))', eval_time: 5m, exp_samples: [{labels: '{alertname="HotspareKafkaUnreachable"}', value: 1}]}
