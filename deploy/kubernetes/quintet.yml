# secure.yml has TLS and users. This file is for a cluster that you configure by hand, and has neither.
# With --open, anybody who can reach the servers can read and change all files.
#
# Five servers, for Kubernetes 1.28 or newer. Push the image of deploy/container/Containerfile to your registry, put its name
# below, and run this in the checkout:
#
#   kubectl apply -f deploy/kubernetes/quintet.yml
#   kubectl rollout status statefulset quintet
#   kubectl exec quintet-1 -- quintet-fs health --wait 5m
#
# In the cluster, clients use quintet-client:8080, and S3 clients http://quintet-client:8380.
#
# The first start needs all five pods, so none gets ready while one can't be scheduled: look for "Pending" in
# `kubectl get pods`. Once it is healthy, set "new_cluster": false below and apply the file again. Otherwise the pods
# found a second, empty cluster if they all lose their volumes.
#
# Add a server before you scale up, and remove the last one before you scale down:
#   kubectl exec quintet-1 -- quintet-fs members add 6 quintet-6.quintet:8080
#   kubectl scale statefulset quintet --replicas 6
#
# http_hosts has the names of the services in the namespace "default" and the domain "cluster.local". Change them to yours.
# If the HTTP port has TLS, add `scheme: HTTPS` to the three probes. They have no client certificate, so it mustn't require one.

apiVersion: v1
kind: ConfigMap
metadata:
  name: quintet
  labels: {app.kubernetes.io/name: quintet}
data:
  cluster.json: |
    {"cluster": "quintet",
     "servers": [
      {"id": 1, "client": "quintet-1.quintet:8080", "http": "quintet-1.quintet:8180", "s3": "quintet-1.quintet:8380", "peer": "quintet-1.quintet:9080"},
      {"id": 2, "client": "quintet-2.quintet:8080", "http": "quintet-2.quintet:8180", "s3": "quintet-2.quintet:8380", "peer": "quintet-2.quintet:9080"},
      {"id": 3, "client": "quintet-3.quintet:8080", "http": "quintet-3.quintet:8180", "s3": "quintet-3.quintet:8380", "peer": "quintet-3.quintet:9080"},
      {"id": 4, "client": "quintet-4.quintet:8080", "http": "quintet-4.quintet:8180", "s3": "quintet-4.quintet:8380", "peer": "quintet-4.quintet:9080"},
      {"id": 5, "client": "quintet-5.quintet:8080", "http": "quintet-5.quintet:8180", "s3": "quintet-5.quintet:8380", "peer": "quintet-5.quintet:9080"}],
     "http_hosts": ["quintet-client", "quintet-client.default", "quintet-client.default.svc", "quintet-client.default.svc.cluster.local", "quintet", "quintet.default", "quintet.default.svc", "quintet.default.svc.cluster.local", "quintet-1.quintet.default", "quintet-1.quintet.default.svc", "quintet-1.quintet.default.svc.cluster.local", "quintet-2.quintet.default", "quintet-2.quintet.default.svc", "quintet-2.quintet.default.svc.cluster.local", "quintet-3.quintet.default", "quintet-3.quintet.default.svc", "quintet-3.quintet.default.svc.cluster.local", "quintet-4.quintet.default", "quintet-4.quintet.default.svc", "quintet-4.quintet.default.svc.cluster.local", "quintet-5.quintet.default", "quintet-5.quintet.default.svc", "quintet-5.quintet.default.svc.cluster.local"]}
---
# Gives each server the stable address quintet-N.quintet. Servers must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: quintet
  labels: {app.kubernetes.io/name: quintet}
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quintet}
  ports:
    - {name: client, port: 8080}
    - {name: http, port: 8180}
    - {name: s3, port: 8380}
    - {name: peer, port: 9080}
---
# For clients: any server that is ready.
apiVersion: v1
kind: Service
metadata:
  name: quintet-client
  labels: {app.kubernetes.io/name: quintet}
spec:
  ipFamilyPolicy: PreferDualStack
  selector: {app.kubernetes.io/name: quintet}
  ports:
    - {name: client, port: 8080}
    - {name: http, port: 8180}
    - {name: s3, port: 8380}
---
# Resolves only while some server is ready and isn't about to stop. The preStop hook asks for it.
apiVersion: v1
kind: Service
metadata:
  name: quintet-ready
  labels: {app.kubernetes.io/name: quintet}
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  selector: {app.kubernetes.io/name: quintet}
  ports:
    - {name: client, port: 8080}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quintet
  labels: {app.kubernetes.io/name: quintet}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: quintet}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quintet
  labels: {app.kubernetes.io/name: quintet}
spec:
  serviceName: quintet
  replicas: 5
  ordinals: {start: 1} # so that the pod quintet-1 is server 1
  podManagementPolicy: Parallel # No server is ready until a majority runs, or at the first start all.
  selector:
    matchLabels: {app.kubernetes.io/name: quintet}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quintet}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 160 # for preStop, and 30 s for the server
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: quintet}
      containers:
        - name: quintet
          image: quintet
          terminationMessagePolicy: FallbackToLogsOnError # `kubectl describe pod` then says why a server has stopped.
          args: ["--id", "$(SERVER_ID)", "--open"]
          env:
            - name: SERVER_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
          ports:
            - {name: client, containerPort: 8080}
            - {name: http, containerPort: 8180}
            - {name: s3, containerPort: 8380}
            - {name: peer, containerPort: 9080}
          startupProbe: # Reading the files from disk takes a while if there are many.
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          # Go on serving until the others can do without this server, and quintet-client sends nobody here. If all
          # servers are stopping, or there is no majority, waiting wouldn't help.
          lifecycle:
            preStop:
              exec:
                command:
                  - timeout
                  - 2m
                  - sh
                  - -c
                  - |
                    cd /var/lib/quintet; set -- server-*
                    while [ -d "$1" ]; do
                      quintet-fs health --without "${1#server-}" --wait 5s
                      [ $? = 4 ] && getent hosts quintet-ready || break
                    done
                    sleep 3
          resources: # See docs/sizing.md.
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quintet}
            - {name: config, mountPath: /etc/quintet}
      volumes:
        - name: config
          configMap: {name: quintet}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
