# HotspareBackupMissing, as tests/kubernetes/static renders it into backup.yml.
rule_files: [backup.yml]
tests:
  - name: a backup that takes most of its deadline
    interval: 1m
    input_series:
      - {series: 'kube_cronjob_spec_suspend{namespace="plant",cronjob="hotspare-backup"}', values: '0x130'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="plant",cronjob="hotspare-backup"}', values: '100x59 3600x70'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="plant",cronjob="hotspare-backup"}', values: '200x117 7000x12'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2h}
  - name: a CronJob before its first time
    interval: 1m
    input_series:
      - {series: 'kube_cronjob_spec_suspend{namespace="plant",cronjob="hotspare-backup"}', values: '0x130'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2h}
  - name: a failed backup
    interval: 1m
    input_series:
      - {series: 'kube_cronjob_spec_suspend{namespace="plant",cronjob="hotspare-backup"}', values: '0x130'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="plant",cronjob="hotspare-backup"}', values: '300x130'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="plant",cronjob="hotspare-backup"}', values: '200x130'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2h, exp_samples: [{value: 1}]}
  - name: a first backup that has failed
    interval: 1m
    input_series:
      - {series: 'kube_cronjob_spec_suspend{namespace="plant",cronjob="hotspare-backup"}', values: '0x130'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="plant",cronjob="hotspare-backup"}', values: '300x130'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2h, exp_samples: [{value: 1}]}
  - name: a suspended CronJob
    interval: 1m
    input_series:
      - {series: 'kube_cronjob_spec_suspend{namespace="plant",cronjob="hotspare-backup"}', values: '1x130'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2h, exp_samples: [{value: 1}]}
  - name: no kube-state-metrics
    interval: 1m
    input_series: []
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2h, exp_samples: [{value: 1}]}
