# Five servers with TLS and users, for Kubernetes 1.28 or newer. Push the image of deploy/container/Containerfile to your
# registry, and put its name below. Then, in the checkout:
#
#   kubectl apply -f deploy/kubernetes/secure.yml
#   for n in 1 2 3 4 5; do for try in $(seq 150); do kubectl exec quintet-$n -- true && break; sleep 2; done; done
#   kubectl exec quintet-1 -- quintet-fileserver init --host quintet-1.quintet --listen '*' --alias quintet-client \
#     --alias quintet-client.default --alias quintet-client.default.svc --alias quintet-client.default.svc.cluster.local
#   kubectl exec quintet-1 -- quintet-fs health --wait 5m
#   for n in 2 3 4 5; do
#     kubectl exec quintet-1 -- quintet-fs members invite |
#       kubectl exec -i quintet-$n -- quintet-fileserver join --token-file - --host quintet-$n.quintet --listen '*'
#   done
#   kubectl exec quintet-1 -- quintet-fs health --wait 5m
#
# The aliases are for the namespace "default" and the domain "cluster.local"; change them to yours. init prints the admin's
# token, which is in no log. In the cluster, clients use quintet-client:8080, and S3 clients https://quintet-client:8380.
# `kubectl exec quintet-1 -- cat /var/lib/quintet/ca.pem` prints the authority that they have to trust.
#
# A pod with an empty volume only waits, so it never founds a second cluster. If a volume was lost, or after you have
# scaled up, run the join for that pod, with a token from any other. Before you scale down, remove the last pod's server
# with `quintet-fs members remove` in a pod, and then delete its volume. Check the health after each rollout.
#
# DNS can give the old address of a pod for about 30 seconds after the pod was replaced. If the join then says that a
# server can't reach the pod, repeat the join.
#
# Don't apply this over quintet.yml: the pods would refuse its volumes. Move the files with `quintet-fs copy` or a backup.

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
  ordinals: {start: 1}
  podManagementPolicy: Parallel # A server is only ready once a majority runs.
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
          command: [quintet-fileserver, --dir, /var/lib/quintet, --wait, --listen, "*", --log-to-stderr]
          ports:
            - {name: client, containerPort: 8080}
            - {name: http, containerPort: 8180}
            - {name: s3, containerPort: 8380}
            - {name: peer, containerPort: 9080}
          startupProbe: # The server waits for init or join, and reading many files takes a while too.
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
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
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
