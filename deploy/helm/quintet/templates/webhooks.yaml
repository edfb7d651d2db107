{{- /* Each webhook has its own pod, so that its failures and changes don't interrupt S3. */}}
{{- $server := include "quintet.fullname" . }}
{{- $address := printf "%s:%s" $server (include "quintet.clientPort" .) }}
{{- /* A webhook may list all its files, which takes less memory than the server needs for them. */}}
{{- $limits := (include "quintet.resources" . | fromYaml).limits }}
{{- $resources := dict "requests" (dict "cpu" "10m" "memory" "128Mi") "limits" $limits }}

{{- range $key, $webhook := .Values.webhooks }}
{{- if $webhook }}
{{- $user := print "webhook-" $key }}
{{- $name := include "quintet.shortened" (print $server "-" $user) }}
{{- $component := dict "app.kubernetes.io/component" $user }}
{{- $selector := merge (dict) $component (include "quintet.selectorLabels" $ | fromYaml) }}
{{- $labels := merge (dict) $component (include "quintet.labels" $ | fromYaml) }}
{{- if and .caSecret (not (hasPrefix "https://" .url)) }}
{{- fail (printf "webhooks.%s has a caSecret, but no TLS: begin its url with https://" $key) }}
{{- end }}
{{- if and (not $.Values.auth.existingSecret) (eq $user (trim $.Values.auth.rootUser)) }}
{{- fail (printf "webhooks.%s needs the user %s, which is auth.rootUser: rename one of them" $key $user) }}
{{- end }}

{{- $identity := list .prefix (print "--to=" .url) }}
{{- range .suffixes }}
{{- $identity = append $identity (print "--suffix=" .) }}
{{- end }}
{{- with .only }}
{{- $identity = append $identity (print "--only=" .) }}
{{- end }}
{{- /* Kubernetes expands dollar signs in arguments. */}}
{{- $identity = toYaml $identity | replace "$" "$$" }}
---
{{ include "quintet.claim" (dict "root" $ "name" $name "labels" (toYaml $labels) "size" "1Gi") }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  replicas: 1
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (dict) $labels $.Values.podLabels | toYaml | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: notify
        {{- with $.Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "quintet.podSettings" $ | nindent 6 }}
      initContainers:
        - name: prepare
          {{- include "quintet.containerSettings" $ | nindent 10 }}
          command:
            - quintet-prepare-webhook
            - {{ $user }}
            - /run/login/token
            - /var/lib/quintet
            - {{ include "quintet.claimName" $ | quote }}
            - {{ ternary "now" "0" (default false .skipExisting) | quote }}
            {{- $identity | nindent 12 }}
          env:
            - {name: QUINTET_SERVERS, value: {{ quote $address }}}
            - name: QUINTET_USER
              valueFrom:
                secretKeyRef:
                  name: {{ include "quintet.secretName" $ | quote }}
                  key: {{ $.Values.auth.rootUserSecretKey | quote }}
            - name: QUINTET_TOKEN
              valueFrom:
                secretKeyRef:
                  name: {{ include "quintet.secretName" $ | quote }}
                  key: {{ $.Values.auth.rootPasswordSecretKey | quote }}
          resources:
            {{- toYaml $resources | nindent 12 }}
          volumeMounts:
            - {name: state, mountPath: /var/lib/quintet}
            - {name: login, mountPath: /run/login}
      containers:
        - name: notify
          {{- include "quintet.containerSettings" $ | nindent 10 }}
          command:
            - quintet-fs
            - notify
            {{- $identity | nindent 12 }}
            {{- /* The cluster's own record wouldn't survive a new URL or filter. */}}
            - --state=/var/lib/quintet/position
            {{- with .parallel }}
            - --parallel={{ . }}
            {{- end }}
            {{- if .authSecret }}
            - --auth-file=/run/receiver/auth
            {{- end }}
            {{- if .caSecret }}
            - --to-ca=/run/receiver/ca.pem
            {{- end }}
          env:
            - {name: QUINTET_SERVERS, value: {{ quote $address }}}
            - {name: QUINTET_USER, value: {{ $user }}}
            - {name: QUINTET_TOKEN_FILE, value: /run/login/token}
          resources:
            {{- toYaml $resources | nindent 12 }}
          volumeMounts:
            - {name: state, mountPath: /var/lib/quintet}
            - {name: login, mountPath: /run/login, readOnly: true}
            {{- if or .authSecret .caSecret }}
            - {name: receiver, mountPath: /run/receiver, readOnly: true}
            {{- end }}
      volumes:
        - {name: state, persistentVolumeClaim: {claimName: {{ $name }}}}
        - {name: login, emptyDir: {medium: Memory}}
        {{- if or .authSecret .caSecret }}
        - name: receiver
          projected:
            sources:
              {{- with .authSecret }}
              - secret: {name: {{ quote .name }}, items: [{key: {{ quote .key }}, path: auth}]}
              {{- end }}
              {{- with .caSecret }}
              - secret: {name: {{ quote .name }}, items: [{key: {{ quote .key }}, path: ca.pem}]}
              {{- end }}
        {{- end }}
{{- end }}
{{- end }}
