# A team's server: two pods without a lasting disk, on your PostgreSQL and your bucket.
# Checked against the Kubernetes schemas; untried in a cluster.
# It needs the secret "dpip-team" and a created team: see docs/manual/several-servers.md.
apiVersion: v1
kind: Service
metadata:
  name: dpip-team
spec:
  selector:
    app.kubernetes.io/name: dpip-team
  ports:
    - { name: http, port: 80, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dpip-team
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: dpip-team
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dpip-team
spec:
  replicas: 2
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels:
      app.kubernetes.io/name: dpip-team
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dpip-team
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # a service named dpip would set DPIP_PORT
      terminationGracePeriodSeconds: 80
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: dpip-team
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: dpip
          image: registry.example/dpip # replace it with yours, built with EXTRAS=postgres
          envFrom:
            - secretRef: { name: dpip-team }
          env:
            - name: DPIP_STOP_TIMEOUT
              value: 60s
          ports:
            - { name: http, containerPort: 4747 }
          # Not /readyz: while upstream is down, a server still serves what it has.
          readinessProbe:
            httpGet: { path: /readyz/database, port: http }
            timeoutSeconds: 5
          startupProbe: # a new pod first reads the team's tables
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            preStop: # until the cluster sends no more requests here
              exec: { command: [sleep, "5"] }
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: cache, mountPath: /var/lib/dpip }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: cache, emptyDir: { sizeLimit: 30Gi } }
        - { name: tmp, emptyDir: {} }
