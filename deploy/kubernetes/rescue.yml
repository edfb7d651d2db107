# A pod that has a server's volume and runs no server, for `check`, `recover` and moving files away. Put the name of your
# image below. To check the files of pod 3 while its server can't start, or while the StatefulSet has no replicas:
#
#   sed s/NUMBER/3/ deploy/kubernetes/rescue.yml | kubectl apply -f -
#   kubectl wait --for=condition=Ready --timeout=5m pod/rescue-3
#   kubectl exec rescue-3 -- quintet-fileserver check .
#
# To move that server's files into a hidden directory, so that the volume counts as empty (refused while it runs):
#
#   kubectl exec rescue-3 -- quintet-set-aside . &&
#     kubectl delete pod rescue-3 quintet-3 --ignore-not-found
#
# With secure.yml, then run the join for that pod. For a lost majority, see "On a bad day" in docs/containers.md.

apiVersion: v1
kind: Pod
metadata:
  name: rescue-NUMBER
  labels: {app.kubernetes.io/name: quintet-rescue}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  affinity: # Only one node at a time can have the volume.
    podAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {statefulset.kubernetes.io/pod-name: quintet-NUMBER}
  containers:
    - name: rescue
      image: quintet
      command: [sleep, infinity]
      workingDir: /var/lib/quintet
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/quintet}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-quintet-NUMBER}
