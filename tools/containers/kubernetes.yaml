# SPDX-License-Identifier: MIT
# Three mail servers under common limits. docs/containers.md creates the certificates.
apiVersion: v1
kind: ConfigMap
metadata: {name: slotshare}
data:
  slotshare.ini: |
    [node]
    follow = yes                      ; load this file when it has changed
    state = /var/lib/slotshare/state
    listen = tls+tcp://0.0.0.0:7946
    http = http://*:8025

    [cluster]
    replicate = outbound_domains
    member mta-0 = tls+tcp://mta-0.mta:7946
    member mta-1 = tls+tcp://mta-1.mta:7946
    member mta-2 = tls+tcp://mta-2.mta:7946
    member mta-* = tls+tcp://mta-*.mta:7946   ; further pods join and leave by themselves
    certificate = /run/node.pem
    key = /run/node.key
    ca = /tls/ca.pem

    [limit "each-host"]
    count_per = host
    cluster_max_outbound_connections = 10
---
apiVersion: v1
kind: Service
metadata: {name: mta}
spec:
  clusterIP: None
  publishNotReadyAddresses: true      # a new cluster begins when its members have found each other
  selector: {app: mta}
  ports: [{name: slotshare, port: 7946}, {name: smtp, port: 25}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mta}
spec:
  serviceName: mta
  replicas: 3
  podManagementPolicy: Parallel       # for the same reason
  selector: {matchLabels: {app: mta}}
  template:
    metadata: {labels: {app: mta}}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext: {fsGroup: 7946, fsGroupChangePolicy: OnRootMismatch}   # Postfix has its own groups in its queue
      containers:
      - name: bridge
        image: slotshare
        imagePullPolicy: IfNotPresent   # without a tag, the default is Always
        # The Secret has the certificates of all members. The links follow renewed ones.
        command: [sh, -c, "ln -sf /tls/$(hostname).pem /run/node.pem && ln -sf /tls/$(hostname).key /run/node.key && exec slotshare-bridge --config /etc/slotshare/slotshare.ini"]
        securityContext:
          runAsUser: 7946
          runAsGroup: 7946
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
        resources: {requests: {memory: 64Mi}, limits: {memory: 256Mi}}
        # Let Postfix end first. The bridge then stores exactly what was sent, so a rollout costs no quota.
        lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
        readinessProbe: {httpGet: {path: /readyz, port: 8025}}
        livenessProbe: {httpGet: {path: /healthz, port: 8025}, initialDelaySeconds: 30}
        volumeMounts:
        - {name: limits, mountPath: /etc/slotshare, readOnly: true}
        - {name: tls, mountPath: /tls, readOnly: true}
        - {name: run, mountPath: /run}
        - {name: state, mountPath: /var/lib/slotshare}
      - name: postfix
        image: slotshare-postfix
        imagePullPolicy: IfNotPresent
        readinessProbe: {tcpSocket: {port: 25}}
        volumeMounts:
        - {name: limits, mountPath: /etc/slotshare, readOnly: true}
        - {name: run, mountPath: /run}
        - {name: queue, mountPath: /var/spool/postfix}
      volumes:
      - {name: limits, configMap: {name: slotshare}}
      - {name: tls, secret: {secretName: slotshare-tls, defaultMode: 0400}}
      - {name: run, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
  - metadata: {name: queue}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}
  - metadata: {name: state}           # what the pod has sent under its quotas must outlive it
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
