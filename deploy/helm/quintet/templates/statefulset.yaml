{{- /* A StatefulSet replaces its pod only once that is gone. A Deployment, even with Recreate, doesn't wait after an eviction. */ -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quintet.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quintet.labels" . | nindent 4 }}
spec:
  replicas: 1
  serviceName: {{ include "quintet.fullname" . }}
  # Otherwise an upgrade couldn't replace a pod that never becomes ready, such as one with a wrong image.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "quintet.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "quintet.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # The server reads its credentials when it starts, so new ones have to replace the pod.
        checksum/auth: {{ toJson .Values.auth | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        {{- $context := .Values.podSecurityContext }}
        {{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
        {{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}
        {{- end }}
        {{- toYaml $context | nindent 8 }}
      containers:
        - name: quintet
          image: {{ printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [standalone]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: QUINTET_ADMIN_USER
              valueFrom:
                secretKeyRef:
                  name: {{ include "quintet.secretName" . | quote }}
                  key: {{ .Values.auth.rootUserSecretKey | quote }}
            - name: QUINTET_ADMIN_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ include "quintet.secretName" . | quote }}
                  key: {{ .Values.auth.rootPasswordSecretKey | quote }}
            - name: QUINTET_BUCKETS
              value: {{ include "quintet.buckets" . | quote }}
            - name: QUINTET_HOSTS
              value: {{ include "quintet.hosts" . | quote }}
            - name: QUINTET_ENCRYPTED_DISKS
              value: {{ .Values.encryptedDisks | quote }}
          ports:
            - {name: s3, containerPort: 8380}
            - {name: http, containerPort: 8180}
          # Reading the files from disk takes a while if there are many.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- $resources := deepCopy (default dict .Values.resources) }}
            {{- $requested := dig "requests" "memory" "1Gi" $resources }}
            {{- /* A request that was copied from MinIO's values is often less than the server needs. */}}
            {{- $isSmall := regexMatch "^([0-9]{1,3}Mi?|0[.][0-9]+Gi?)$" (toString $requested) }}
            {{- $limit := dict "limits" (dict "memory" (ternary "1Gi" $requested $isSmall)) }}
            {{- merge $resources $limit | toYaml | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quintet}
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: {{ include "quintet.claimName" . | quote }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
