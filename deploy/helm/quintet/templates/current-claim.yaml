{{- /* A rollback doesn't run this hook, so the server's pod can tell that it was given an earlier claim. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quintet.fullname" . }}-claim
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quintet.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
data:
  claim: {{ include "quintet.claimName" . | quote }}
