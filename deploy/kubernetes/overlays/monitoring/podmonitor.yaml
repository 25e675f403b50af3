---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: hotspare
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: hotspare
    app.kubernetes.io/name: hotspare
    app.kubernetes.io/part-of: hotspare
    app.kubernetes.io/version: 0.7.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: hotspare
      app.kubernetes.io/name: hotspare
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 10s
      # Many a Prometheus has a label "cluster" of its own; the rules need ours.
      honorLabels: true
      relabelings:
        # As the rules want it.
        - targetLabel: job
          replacement: hotspare
        # The pod's name, so that series live through restarts.
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
