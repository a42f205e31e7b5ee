# Three nodes, their services and their backup. docs/operate/kubernetes.md has the commands to create
# the secrets, and to deploy, upgrade, scale and stop the nodes.
#
# Clients get app-token, never the cookie, and connect to http://game-http:21580. Prometheus gets
# app-metrics-token: see servicemonitor.yaml.

apiVersion: v1
kind: Service
metadata: {name: game-nodes, labels: {app: game, role: nodes}}
spec:
  clusterIP: None # a name for each pod: app-0.game-nodes
  publishNotReadyAddresses: true # nodes must find each other before they can serve
  selector: {app: game}
  ports:
    - {name: nodes, port: 21500}
    - {name: http, port: 21580, targetPort: http} # for Prometheus
---
# For clients and for an Ingress. Unlike 'game-nodes', it routes only to pods that are ready.
apiVersion: v1
kind: Service
metadata: {name: game-http, labels: {app: game, role: clients}}
spec:
  selector: {app: game}
  ports: [{name: http, port: 21580, targetPort: http}]
---
# For operators. In an outage no pod is ready, and 'game-http' refuses connections. This service
# still reaches the dashboard, and the errors in which the nodes say what they wait for. So does
# 'kubectl port-forward POD 21580', for any pod that runs.
apiVersion: v1
kind: Service
metadata: {name: game-dashboard, labels: {app: game, role: operators}}
spec:
  publishNotReadyAddresses: true
  selector: {app: game}
  ports: [{name: http, port: 21580, targetPort: http}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: app}
spec:
  serviceName: game-nodes
  replicas: 3 # change it only here, and lower it by one at a time
  podManagementPolicy: Parallel # the first node is ready only when the others are there
  # With 'Parallel', a RollingUpdate can stop a pod while another one is down, whatever the
  # disruption budget says. So rollout.sh replaces the pods. The null removes the default settings
  # from a StatefulSet that had a RollingUpdate. With server-side apply, first run:
  #   kubectl patch statefulset app --patch '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  selector: {matchLabels: {app: game}}
  template:
    metadata: {labels: {app: game}, annotations: {kubectl.kubernetes.io/default-container: node}}
    spec:
      terminationGracePeriodSeconds: 60 # change STATEKEEPER_STOP_TIME with this
      shareProcessNamespace: false # as process 1, the node lets its guardian report a crash
      # With the containers' settings, this meets the Pod Security Standard 'restricted'.
      securityContext: {runAsNonRoot: true, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: game}}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: game}}
      containers:
        - name: node
          image: statekeeper # the name in your registry; Containerfile builds it from your program
          # The first three pods are enough as seed nodes, even with more replicas.
          args:
            - app@$(POD).game-nodes
            - --connect=app@app-0.game-nodes,app@app-1.game-nodes,app@app-2.game-nodes
            - --cookie-file=/etc/statekeeper/cookie
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          # Under memory pressure, pods that use more than they request are evicted first, whatever
          # the disruption budget says. The memory limit is also the node's memory budget. There is
          # no CPU limit, since a throttled node can miss its lease.
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # Kubernetes 1.35 and later provide the zone. Before that it is empty, which counts as
            # unset.
            - {name: STATEKEEPER_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            # A directory in the volume, since the volume itself belongs to root.
            - {name: STATEKEEPER_DATA, value: /var/lib/statekeeper/nodes}
            # The same as terminationGracePeriodSeconds. Running jobs may finish until 9 s before its end.
            - {name: STATEKEEPER_STOP_TIME, value: "60s"}
            # Plain HTTP: anyone who can eavesdrop on the pod network sees the token. Terminate TLS
            # at an Ingress, and encrypt that network if you do not trust it. Or set
            # STATEKEEPER_HTTP_CERT and STATEKEEPER_HTTP_KEY, and give the probes 'scheme: HTTPS'.
            # For IPv6, write "[::]:21580", and set STATEKEEPER_LISTEN to "[::]:21500".
            - {name: STATEKEEPER_HTTP, value: "0.0.0.0:21580"}
            - {name: STATEKEEPER_HTTP_PROXY, value: "true"}
            - {name: STATEKEEPER_HTTP_TOKEN_FILE, value: /etc/statekeeper-http/accepted}
            - {name: STATEKEEPER_HTTP_METRICS_TOKEN_FILE, value: /etc/statekeeper-metrics/accepted}
          ports: [{name: http, containerPort: 21580}]
          # A pod has started when its node has read its store, however long that takes. The other
          # probes begin after this one. No probe may judge the whole cluster, as 'wait_safe' does:
          # one full volume would then keep every restarted pod out of the service.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 7
            failureThreshold: 1000000
          # A node is ready if it serves, and is not shutting down. A silent pod fails three probes
          # within 8 s, and then gets no new connections.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          # A node is alive if it responds at all, even while it waits for others: killing such a
          # node could lose the last copy of an actor.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 7
            failureThreshold: 6
          # A node reads a token or a certificate again when its secret changes. Use no 'subPath':
          # Kubernetes never updates such a mount.
          volumeMounts:
            - {name: cookie, mountPath: /etc/statekeeper, readOnly: true}
            - {name: token, mountPath: /etc/statekeeper-http, readOnly: true}
            - {name: metrics-token, mountPath: /etc/statekeeper-metrics, readOnly: true}
            - {name: data, mountPath: /var/lib/statekeeper}
        # Writes a restore point each minute, in the first pod only. In the others it sleeps, and is
        # the place for 'backup restore' and 'backup recover'. A pod of its own would have to mount a
        # node's volume for the admin socket, and would keep that node from changing its machine.
        # No point is written while the first pod is down. A failing backup leaves its pod ready, so
        # rely on the alert in servicemonitor.yaml, and read 'kubectl logs app-0 --container backup'.
        - name: backup
          image: statekeeper # the same as above
          # A pod is not ready while one of its containers is down. So the shell outlasts the command,
          # and 'ulimit' (in KiB) ends the command before the memory limit ends the container. Raise
          # both limits beyond two million actors.
          command:
            - busybox
            - sh
            - -c
            - |
              trap 'kill $!; wait; exit 0' TERM
              ulimit -d 800000
              while :; do
                  if [ "${POD##*-}" = 0 ] && [ -e "$RCLONE_CONFIG" ]; then
                      statekeeper backup create rclone:backup:game --every 1m & wait
                  fi
                  busybox sleep 10 & wait
              done
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          resources:
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 1Gi}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: STATEKEEPER_DATA, value: /var/lib/statekeeper/nodes}
            - {name: RCLONE_CONFIG, value: /etc/statekeeper-backup/rclone.conf}
          volumeMounts:
            - {name: backup, mountPath: /etc/statekeeper-backup, readOnly: true}
            - {name: data, mountPath: /var/lib/statekeeper, readOnly: true}
      volumes:
        - {name: cookie, secret: {secretName: app-cookie, defaultMode: 0440}}
        - {name: token, secret: {secretName: app-token, defaultMode: 0440}}
        - {name: metrics-token, secret: {secretName: app-metrics-token, defaultMode: 0440}}
        # Its rclone.conf defines the remote 'backup', as an 'alias' or a 'crypt' of your bucket. Keep a
        # copy of it elsewhere: a restore needs it. The file is read-only, so OAuth remotes do not work.
        - {name: backup, secret: {secretName: app-backup, defaultMode: 0440, optional: true}}
  # The store of each node. 32 times the memory limit holds ten times that limit in offloaded
  # records. docs/operate/sizing.md has the rule, and the IOPS that the storage class must offer. A
  # StatefulSet cannot change this size: docs/operate/kubernetes.md says how to enlarge existing volumes.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Gi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: game}
spec:
  maxUnavailable: 1 # as many as --backups
  selector: {matchLabels: {app: game}}
