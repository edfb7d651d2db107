{{- if not .Values.persistence.existingClaim }}
{{- /* Unlike a StatefulSet's claim template, a separate claim can be enlarged by an upgrade. */}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "quintet.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quintet.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.persistence.storageClass }}
  storageClassName: {{ ternary "" . (eq . "-") | quote }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.persistence.size | quote }}
{{- end }}
