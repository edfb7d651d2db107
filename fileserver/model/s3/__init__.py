"""What the server has to know of S3: the settings of buckets, puts, and the signatures of share links."""
