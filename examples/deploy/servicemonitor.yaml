# Lets the Prometheus Operator scrape the pods of kubernetes.yaml. In their namespace:
#
#   kubectl apply -f servicemonitor.yaml
#
# Add the labels that the 'serviceMonitorSelector' of your Prometheus asks for. With
# kube-prometheus-stack, that is 'release: NAME_OF_THE_HELM_RELEASE'.

apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: game, labels: {app: game}}
spec:
  # Only the headless service, or each pod would be scraped twice.
  selector: {matchLabels: {app: game, role: nodes}}
  endpoints:
    - port: http
      path: /metrics
      interval: 15s
      # This token can read nothing but the metrics.
      authorization: {credentials: {name: app-metrics-token, key: token}}
