# An example of an SLO: partitions are processed 99.9 % of the time over 30 days. Copy it, and set your objective in the first rule.
# Downtime without a quorum counts once the quorum is back, so keep the rules of hotspare.yml beside these.
groups:
  - name: hotspare-slo
    rules:
      - record: cluster:hotspare_error_budget:partitions
        expr: |
          (1 - 0.999) * max by (cluster) (sum by (cluster, slot) (last_over_time(hotspare_partitions[5m])))
      - record: cluster:hotspare_error_budget:burn_rate5m
        expr: |
          max by (cluster) (sum by (cluster, slot) (rate(hotspare_unavailable_seconds_total[5m]))) / cluster:hotspare_error_budget:partitions
      - record: cluster:hotspare_error_budget:burn_rate30m
        expr: |
          max by (cluster) (sum by (cluster, slot) (rate(hotspare_unavailable_seconds_total[30m]))) / cluster:hotspare_error_budget:partitions
      - record: cluster:hotspare_error_budget:burn_rate1h
        expr: |
          max by (cluster) (sum by (cluster, slot) (rate(hotspare_unavailable_seconds_total[1h]))) / cluster:hotspare_error_budget:partitions
      - record: cluster:hotspare_error_budget:burn_rate6h
        expr: |
          max by (cluster) (sum by (cluster, slot) (rate(hotspare_unavailable_seconds_total[6h]))) / cluster:hotspare_error_budget:partitions
      - record: cluster:hotspare_error_budget:burn_rate3d
        expr: |
          max by (cluster) (sum by (cluster, slot) (rate(hotspare_unavailable_seconds_total[3d]))) / cluster:hotspare_error_budget:partitions
      - alert: HotspareErrorBudgetBurn
        expr: cluster:hotspare_error_budget:burn_rate1h > 14.4 and cluster:hotspare_error_budget:burn_rate5m > 14.4
        labels: {severity: critical, window: 1h}
        annotations:
          summary: '{{ $labels.cluster }} has used 2 % of its monthly downtime within 1h. See hotspare history --kind outage.'
      - alert: HotspareErrorBudgetBurn
        expr: cluster:hotspare_error_budget:burn_rate6h > 6 and cluster:hotspare_error_budget:burn_rate30m > 6
        labels: {severity: critical, window: 6h}
        annotations:
          summary: '{{ $labels.cluster }} has used 5 % of its monthly downtime within 6h. See hotspare history --kind outage.'
      - alert: HotspareErrorBudgetBurn
        expr: cluster:hotspare_error_budget:burn_rate3d > 1 and cluster:hotspare_error_budget:burn_rate6h > 1
        labels: {severity: warning, window: 3d}
        annotations:
          summary: '{{ $labels.cluster }} has used 10 % of its monthly downtime within 3d. See hotspare history --kind outage.'
