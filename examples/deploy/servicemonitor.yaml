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
        # This includes 'member_missing', which the other nodes raise for a lost one.
        - alert: StatekeeperAlarm
          expr: statekeeper_alarm == 1
        - alert: StatekeeperNodeDown
          expr: up{job="statekeeper"} == 0
          for: 1m
        # A node that has stopped gracefully raises no alarm, and a pending pod is no target. 3 is
        # your number of nodes.
        - alert: StatekeeperNodeMissing
          expr: (count(up{job="statekeeper"}) or vector(0)) < 3
          for: 1m
        # The limit must exceed the interval of the backup, plus the time that a full point takes.
        - alert: StatekeeperBackupOld
          expr: >-
            min by (job) (statekeeper_restore_point_age_seconds{job="statekeeper"}) > 900
            or absent(statekeeper_restore_point_age_seconds{job="statekeeper"})
          for: 5m
