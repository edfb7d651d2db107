# One server without TLS. docs/minio.md has the instructions, and translates the values of MinIO's charts.

image:
  repository: quintet
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
# For example: [{name: my-registry}]
imagePullSecrets: []

# The admin's name and secret, which are also the S3 access key and secret key. Set existingSecret or rootPassword.
auth:
  # A Secret with both, which takes precedence. After you change its content, restart the pod.
  existingSecret: ""
  rootUserSecretKey: root-user
  rootPasswordSecretKey: root-password
  rootUser: admin
  # 20 to 128 random ASCII characters, without spaces, dots or colons. Generate them with: openssl rand -hex 20
  rootPassword: ""

# Each start creates the missing buckets. Removing a bucket from this list keeps its objects.
# With the policy "download", everybody can list a bucket and download from it.
# For example: [{name: uploads}, {name: assets, policy: download}]
buckets: []

# The claim outlives the release. A later release with the same name and namespace uses it again.
persistence:
  size: 10Gi
  # Empty selects the cluster's default class, and "-" a volume without a class.
  storageClass: ""
  # A claim to use instead. It must be empty, or have the data of an earlier release of this chart.
  existingClaim: ""

# Set this if the volume is encrypted, so that the server accepts requests for server-side encryption.
encryptedDisks: false

# Memory limits the number of objects; see docs/sizing.md. A server needs at least 512Mi.
# The limit defaults to 1Gi, or to the requested memory from 1000Mi up.
resources:
  requests:
    cpu: 100m
  limits: {}

service:
  # S3 is on MinIO's port, which many applications' charts assume.
  port: 9000
  # The web page and /metrics.
  httpPort: 8180

# An Ingress for S3. Its controller must pass on the Host header and the path unchanged, and allow large bodies.
ingress:
  enabled: false
  className: ""
  annotations: {}
  # For example: [s3.example.com]
  hosts: []
  # For example: [{secretName: s3-tls, hosts: [s3.example.com]}]
  tls: []

# The server accepts the names of its Service and its Ingress, localhost and IP addresses. List any others here.
extraHosts: []
clusterDomain: cluster.local

nameOverride: ""
fullnameOverride: ""

podAnnotations: {}
podLabels: {}
# On OpenShift, which assigns the ids, the chart leaves out runAsUser, runAsGroup and fsGroup.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
nodeSelector: {}
tolerations: []
affinity: {}
