{{- if not .Values.persistence.existingClaim }}
{{- $name := include "quintet.fullname" . }}
{{ include "quintet.claim" (dict "root" . "name" $name "labels" (include "quintet.labels" .) "size" .Values.persistence.size) }}
{{- end }}
