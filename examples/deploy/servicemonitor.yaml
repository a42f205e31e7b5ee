# Lets the Prometheus Operator scrape the pods of kubernetes.yaml, and alert. In their namespace:
#
#   kubectl apply -f servicemonitor.yaml
#
# Add the labels that the 'serviceMonitorSelector' and the 'ruleSelector' of your Prometheus ask
# for. With kube-prometheus-stack, that is 'release: NAME_OF_THE_HELM_RELEASE'.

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
      # The alerts name this job. By default it would have the name of the service. A second cluster
      # needs a job and alerts of its own.
      relabelings: [{targetLabel: job, replacement: statekeeper}]
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: game, labels: {app: game}}
spec:
  groups:
    - name: statekeeper
      rules:
        # Calls fail, or no node runs. A restarted node needs less than this time to find its cluster.
        - alert: StatekeeperPage
          expr: >-
            statekeeper_alarm{alarm=~"no_majority|possible_loss|restore_mode|import_paused|memory_full|disk_full"} == 1
            or absent(up{job="statekeeper"} == 1)
          for: 2m
          labels: {severity: page}
        # The limit of 900 s must exceed the interval of the backup, plus the time of a full point.
        - alert: StatekeeperTicket
          expr: >-
            statekeeper_alarm == 1
            or up{job="statekeeper"} == 0
            or min by (job, repository, id) (statekeeper_restore_point_age_seconds{job="statekeeper"}) > 900
            or absent(statekeeper_restore_point_age_seconds{job="statekeeper"})
          for: 10m
          labels: {severity: ticket}
