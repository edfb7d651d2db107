"""Amazon's S3 API over the cluster's files: the key ``k`` in the bucket ``b`` is the file ``b/k``."""
