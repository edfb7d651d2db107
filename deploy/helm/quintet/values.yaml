# One server without TLS. docs/helm.md has the instructions, and docs/reference/minio.md translates the values
# of MinIO's charts.

# The chart obeys global.imageRegistry, global.imagePullSecrets, global.storageClass and global.defaultStorageClass.

image:
  repository: quintet
  # The default is the chart's appVersion. Keep the quotes, or YAML reads 1.0 as 1.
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

# Each webhook posts the changes under a prefix to a URL, from a pod and a claim of its own. For example:
#   thumbnails:
#     prefix: uploads/
#     url: https://thumbnails:8443/events
#     # The rest is optional.
#     suffixes: [.jpg, .png]
#     only: created # or removed
#     parallel: 16
#     authSecret: {name: thumbnails, key: token} # a bearer token, or a value for Authorization
#     caSecret: {name: thumbnails-tls, key: ca.crt}
#     skipExisting: true # Don't report the files that exist when the webhook first starts.
webhooks: {}

# The claim outlives the release. A later release with the same name and namespace uses it again.
persistence:
  size: 10Gi
  # Also for the webhooks' claims. Empty selects the global class, or else the cluster's default. "-" means no class.
  storageClass: ""
  # A claim to use instead. It must be empty, or have the data of an earlier release of this chart.
  existingClaim: ""

# Set this if the volume is encrypted, so that the server accepts requests for server-side encryption.
encryptedDisks: false

# Memory limits the number of objects; see docs/sizing.md. A server needs at least 512Mi.
# The limit defaults to 1Gi, or to the requested memory if that is more. The limits apply to each webhook too.
resources:
  requests:
    cpu: 100m
  limits: {}

service:
  # S3 is on MinIO's port, which many applications' charts assume.
  port: 9000
  # The web page and /metrics.
  httpPort: 8180
  # For quintet-fs and the Python client.
  clientPort: 8080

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

# The following values apply to the webhooks' pods too.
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
