{{- with .Values.service }}
{{- $ports := list (int .port) (int .httpPort) (include "quintet.clientPort" $ | int) }}
{{- if ne (len (uniq $ports)) 3 }}
{{- fail (printf "service.port, service.httpPort and service.clientPort are %s: give each its own number" (join ", " $ports)) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quintet.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quintet.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "quintet.selectorLabels" . | nindent 4 }}
  ports:
    - {name: s3, port: {{ .Values.service.port }}, targetPort: s3}
    - {name: http, port: {{ .Values.service.httpPort }}, targetPort: http}
    - {name: client, port: {{ include "quintet.clientPort" . }}, targetPort: client}
