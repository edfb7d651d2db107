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
        kubectl.kubernetes.io/default-container: quintet
        # The server reads its credentials when it starts, so new ones have to replace the pod.
        checksum/auth: {{ toJson .Values.auth | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "quintet.podSettings" . | nindent 6 }}
      initContainers:
        - name: check-claim
          {{- include "quintet.containerSettings" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              [ "${CURRENT:-$MOUNTED}" = "$MOUNTED" ] && exit
              echo "this revision mounts the claim $MOUNTED, but the release has since moved to $CURRENT, as after a restore:" \
                "upgrade with persistence.existingClaim=$CURRENT. To serve the earlier data instead, run:" \
                "kubectl --namespace {{ .Release.Namespace }} delete configmap {{ include "quintet.fullname" . }}-claim" >&2
              exit 2
          env:
            - name: MOUNTED
              value: {{ include "quintet.claimName" . | quote }}
            - name: CURRENT
              valueFrom:
                configMapKeyRef: {name: {{ include "quintet.fullname" . }}-claim, key: claim, optional: true}
          resources:
            {{- include "quintet.resources" . | nindent 12 }}
      containers:
        - name: quintet
          {{- include "quintet.containerSettings" . | nindent 10 }}
          args: [standalone]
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
            - {name: client, containerPort: 8080}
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
            {{- include "quintet.resources" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quintet}
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: {{ include "quintet.claimName" . | quote }}
