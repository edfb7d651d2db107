# A nightly backup of the cluster in quintet.yml or secure.yml, onto a volume of its own. Put the name of your image below.
#
# The cluster of quintet.yml has no users at first. Add an admin, and keep the token. Clients can go on without signing in:
#
#   kubectl exec quintet-1 -- quintet-fs users add admin --admin ''
#
# For secure.yml, instead uncomment the three lines that end in "TLS", and store the CA certificate:
#
#   kubectl exec quintet-1 -- cat /var/lib/quintet/ca.pem | kubectl create configmap quintet-ca --from-file=ca.pem=/dev/stdin
#
# Then create the job's user, store its token, and take the first backup. The last command, which needs an admin of
# Kubernetes, keeps the backups even if somebody deletes the claim or the namespace:
#
#   token=$(kubectl exec quintet-1 -- quintet-fs users add backup --backup) &&
#     printf %s "$token" | kubectl create secret generic quintet-backup --from-file=token=/dev/stdin
#   kubectl apply -f deploy/kubernetes/backup-claim.yml -f deploy/kubernetes/quintet-backup.yml
#   kubectl create job quintet-backup-first --from=cronjob/quintet-backup
#   kubectl wait --for=condition=Complete --timeout=1h job/quintet-backup-first
#   kubectl patch pv "$(kubectl get pvc quintet-backup -o jsonpath='{.spec.volumeName}')" \
#     -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
#
# --with-keys needs a user with --backup-keys. restore.yml restores files. `kubectl delete` on this file removes the job
# and keeps the backups. See docs/backups.md.

apiVersion: batch/v1
kind: CronJob
metadata:
  name: quintet-backup
  labels: {app.kubernetes.io/name: quintet-backup}
spec:
  schedule: "0 2 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 82800 # A job that hangs would keep the next one from starting.
      podFailurePolicy: # Try again while the cluster is down. A refusal, lost content and a full disk need a person.
        rules:
          - action: FailJob
            onExitCodes: {operator: In, values: [2, 5, 6]}
      template:
        metadata:
          labels: {app.kubernetes.io/name: quintet-backup} # With the servers' label, the services would select this pod.
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch # Otherwise each start would open all backups to the group.
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: quintet
              command: [quintet-fs, backup, --into, /backups/quintet, --keep, "30"]
              env:
                - {name: QUINTET_SERVERS, value: "quintet-client:8080"}
                # - {name: QUINTET_CA, value: /etc/quintet/ca.pem} # TLS
                - {name: QUINTET_USER, value: backup}
                - name: QUINTET_TOKEN
                  valueFrom:
                    secretKeyRef: {name: quintet-backup, key: token}
              resources:
                requests: {cpu: 250m, memory: 512Mi}
                limits: {memory: 512Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                # - {name: ca, mountPath: /etc/quintet} # TLS
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: quintet-backup}
            # - {name: ca, configMap: {name: quintet-ca}} # TLS
