{{- if not .Values.auth.existingSecret }}
{{- /* A generated secret would change at every sync of a tool that only renders the templates. */}}
{{- $advice := "generate one with openssl rand -hex 20" }}
{{- $password := required (print "set auth.existingSecret, or a secret in auth.rootPassword: " $advice) .Values.auth.rootPassword }}
{{- /* The schema doesn't check this, because its error would quote the secret. */}}
{{- if and $password (not (regexMatch "^[!--/-9;-~]{20,128}$" $password)) }}
{{- fail (print "auth.rootPassword needs 20 to 128 ASCII characters, without spaces, dots or colons: " $advice) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quintet.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quintet.labels" . | nindent 4 }}
type: Opaque
data:
  {{ .Values.auth.rootUserSecretKey | quote }}: {{ .Values.auth.rootUser | b64enc | quote }}
  {{ .Values.auth.rootPasswordSecretKey | quote }}: {{ $password | b64enc | quote }}
{{- end }}
