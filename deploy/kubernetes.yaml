# A dpip node on every machine of a cluster. Pods install from http://packages.dpip:4747/simple/.
# Checked against the Kubernetes schemas; untried in a cluster. See docs/manual/containers.md.
apiVersion: v1
kind: Namespace
metadata:
  name: dpip
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
# Each pod reaches the node on its own machine.
apiVersion: v1
kind: Service
metadata:
  name: packages
  namespace: dpip
spec:
  internalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: dpip
  ports:
    - { name: http, port: 4747, targetPort: http }
---
# One DNS name with the addresses of all nodes, by which they find each other.
apiVersion: v1
kind: Service
metadata:
  name: peers
  namespace: dpip
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: dpip
  ports:
    - { name: peers, port: 4749, targetPort: peers }
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: dpip
  namespace: dpip
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dpip
  updateStrategy: # no machine is without a node during an update
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dpip
    spec:
      # A pod on a machine without a node cannot install, so no taint may keep one away.
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      automountServiceAccountToken: false
      enableServiceLinks: false # a service named dpip would set DPIP_PORT
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: dpip
          image: registry.example/dpip # replace it with the image that you have built
          env:
            - name: DPIP_CLUSTER
              value: peers.dpip.svc.cluster.local
            - name: DPIP_ALLOWED_HOSTS
              value: packages.dpip,packages.dpip.svc,packages.dpip.svc.cluster.local
            - name: DPIP_PUBLIC_SERVICES # pods need no token
              value: public-packages
            - name: DPIP_STORE_SIZE
              value: 20GB
          ports:
            - { name: http, containerPort: 4747 }
            - { name: peers, containerPort: 4749 }
          # Not /readyz: while upstream is down, a node still serves what it has.
          readinessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: { cpu: 50m, memory: 128Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/dpip }
            - { name: tmp, mountPath: /tmp }
      volumes: # only a cache: a new pod fills it from its peers
        - { name: data, emptyDir: { sizeLimit: 30Gi } }
        - { name: tmp, emptyDir: {} }
