# An application whose files are in the cluster's folder shop/, so they follow its pod to any node. It needs Kubernetes
# 1.29 or newer, and a namespace that allows privileged containers. Put the name of your image below. For the cluster of
# secure.yml, create a user, store its token and the CA certificate, add a retention rule so that you can undo a
# deletion, and start the application:
#
#   token=$(kubectl exec quintet-1 -- quintet-fs users add shop --write shop/) &&
#     printf %s "$token" | kubectl create secret generic shop-quintet --from-file=token=/dev/stdin \
#       --from-literal=ca.pem="$(kubectl exec quintet-1 -- cat /var/lib/quintet/ca.pem)"
#   kubectl exec quintet-1 -- quintet-fs --user operator keep shop/ --days 7 --versions 10
#   kubectl apply -f deploy/kubernetes/volume.yml
#   kubectl rollout status deployment shop
#
# In the container "app", put your own image, user and args, and keep the rest. Give quintet-volume the same user.
# Outside the cluster's namespace, QUINTET_SERVERS is quintet-client.NAMESPACE. See docs/volumes.md.

apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  labels: {app.kubernetes.io/name: shop}
spec:
  strategy: {type: Recreate} # Only one mount at a time can open a database in WAL mode.
  selector:
    matchLabels: {app.kubernetes.io/name: shop}
  template:
    metadata:
      labels: {app.kubernetes.io/name: shop}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 90
      initContainers:
        - name: mount
          restartPolicy: Always # A sidecar: it starts before the application, and stops after it.
          image: quintet
          terminationMessagePolicy: FallbackToLogsOnError
          command: [quintet-volume, "10001:10001", shop/, /mnt/volume/data] # Ubuntu's AppArmor allows FUSE below /mnt.
          env:
            - {name: QUINTET_SERVERS, value: "quintet-client:8080"}
            - {name: QUINTET_CA, value: /etc/quintet/ca.pem}
            - {name: QUINTET_USER, value: shop}
            - {name: QUINTET_TOKEN_FILE, value: /etc/quintet/token}
          startupProbe:
            exec: {command: [mountpoint, -q, /mnt/volume/data]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 60
          readinessProbe: # stat asks the cluster. It can't be killed while it waits, so it runs in the background.
            exec: {command: [sh, -c, "(stat -f -c %T /mnt/volume/data 2>&1 &) | timeout 8 grep ^fuse"]}
            periodSeconds: 5
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext: # Kubernetes lets only privileged containers propagate their mounts.
            privileged: true
            runAsUser: 0
            runAsGroup: 0
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: volume, mountPath: /mnt/volume, mountPropagation: Bidirectional}
            - {name: spool, mountPath: /var/lib/quintet}
            - {name: login, mountPath: /etc/quintet}
        # Kubernetes neither restarts a sidecar that is killed while its pod terminates, nor removes a pod that has a
        # dead mount. So this container unmounts too, as soon as the application has left the mount.
        - name: unmount
          restartPolicy: Always
          image: quintet
          command:
            - sh
            - -c
            - |
              trap : TERM
              sleep infinity & wait
              while grep -q ' /mnt/volume/data ' /proc/self/mountinfo; do fusermount3 -u /mnt/volume/data; sleep 0.2; done
          resources:
            requests: {cpu: 1m, memory: 8Mi}
          securityContext:
            privileged: true
            runAsUser: 0
            runAsGroup: 0
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: volume, mountPath: /mnt/volume, mountPropagation: Bidirectional}
      containers:
        - name: app
          image: quintet
          args: # An example, which adds a row every second.
            - python3
            - -c
            - |
              import signal, sqlite3, sys, time
              signal.signal(signal.SIGTERM, lambda *_: sys.exit())
              db = sqlite3.connect("shop.db", isolation_level=None)
              db.executescript("PRAGMA journal_mode=WAL; CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY)")
              while True:
                  print("order", db.execute("INSERT INTO orders DEFAULT VALUES").lastrowid, flush=True)
                  time.sleep(1)
          command: # Wait for the mount, since the order of containers has no effect on restarts. Run the args in it.
            - sh
            - -c
            - |
              trap exit TERM
              ln -sfn / /volume/in-use || exit
              until cd /volume/data && mountpoint -q . && [ -w . ]; do echo waiting for the mount; sleep 1; done 2>/dev/null
              sleep 2000000000 & # Unlike the application, it stays in this mount: for the probe, and to keep it busy.
              ln -sfn /proc/$!/cwd /volume/in-use && exec "$@"
            - sh
          livenessProbe: # Restart the application if its mount has ended, since open files stay unusable.
            exec: {command: [stat, -f, /volume/in-use]}
            periodSeconds: 5
            timeoutSeconds: 30
          securityContext:
            runAsUser: 10001
            runAsGroup: 10001
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts: # A bind of the mount itself, as with subPath, would stay dead after a restart.
            - {name: volume, mountPath: /volume, mountPropagation: HostToContainer}
      volumes:
        # Keep `medium: Memory`. The kubelet cleans up an ordinary emptyDir by deleting recursively, and after an outage
        # it may do so while the sidecar still runs. That would enter the mount, and delete the files in the cluster.
        - {name: volume, emptyDir: {medium: Memory}}
        - {name: spool, emptyDir: {}}
        - {name: login, secret: {secretName: shop-quintet}}
