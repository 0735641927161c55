apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: warren
spec:
  # The alert rules expect the job name `warren`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/name: warren
  podMetricsEndpoints:
    - {port: prometheus, interval: 15s}
