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
