# The volume for the backups of quintet-backup.yml, which has the instructions. It is a separate file so that deleting
# the job keeps the backups. Choose a storage class that supports hard links and doesn't share the servers' disks.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: quintet-backup
  labels: {app.kubernetes.io/name: quintet-backup}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 30Gi}
