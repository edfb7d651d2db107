# A pod that can read the backups of quintet-backup.yml. Put the name of your image below. Then start the pod, and log
# in there, which asks for the admin's token:
#
#   kubectl apply -f deploy/kubernetes/restore.yml
#   kubectl wait --for=condition=Ready --timeout=5m pod/restore
#   kubectl exec quintet-1 -- cat /var/lib/quintet/ca.pem | kubectl exec -i restore -- tee ca.pem
#   kubectl exec -it restore -- quintet-fs login quintet-client --user admin --ca ca.pem
#
# With quintet.yml, leave out the third line and --ca. Now any `restore` of docs/restoring.md works. Afterwards delete the
# pod, which has the token and may keep the job from its volume:
#
#   kubectl exec restore -- quintet-fs restore /backups/quintet/latest --only shop/
#   kubectl delete pod restore

apiVersion: v1
kind: Pod
metadata:
  name: restore
  labels: {app.kubernetes.io/name: quintet-restore}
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
  containers:
    - name: restore
      image: quintet
      command: [sleep, infinity]
      workingDir: /var/lib/quintet
      env:
        - {name: HOME, value: /var/lib/quintet}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: backups, mountPath: /backups, readOnly: true}
        - {name: home, mountPath: /var/lib/quintet}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: quintet-backup}
    - {name: home, emptyDir: {}}
