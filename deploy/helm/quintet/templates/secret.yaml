{{- if eq .Values.auth.rootUserSecretKey .Values.auth.rootPasswordSecretKey }}
{{- fail (printf "auth.rootUserSecretKey and auth.rootPasswordSecretKey are both %s: name two keys" .Values.auth.rootUserSecretKey) }}
{{- end }}
{{- if not .Values.auth.existingSecret }}
{{- /* A generated secret would change at every sync of a tool that only renders the templates. */}}
{{- $advice := "generate one with openssl rand -hex 20" }}
{{- /* With --set-file, a value ends with its file's newline. */}}
{{- $user := trim .Values.auth.rootUser }}
{{- $password := default "" .Values.auth.rootPassword | trim }}
{{- $_ := required (print "set auth.existingSecret, or a secret in auth.rootPassword: " $advice) $password }}
{{- if has $user (list "anyone" "operator") }}
{{- fail (printf "auth.rootUser is %s, which is reserved: choose another name" $user) }}
{{- end }}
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
  {{ .Values.auth.rootUserSecretKey | quote }}: {{ $user | b64enc | quote }}
  {{ .Values.auth.rootPasswordSecretKey | quote }}: {{ $password | b64enc | quote }}
{{- end }}
