apiVersion: v2
name: quintet
description: One standalone Quintet server, which gives an application S3 buckets and a key
type: application
keywords: [s3, object-storage, minio]
# Publishing replaces both versions with the release's; see docs/development/releases.md.
version: 0.0.0
appVersion: latest
