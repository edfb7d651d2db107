"""Amazon's S3 API over the cluster's files: the key ``k`` in the bucket ``b`` is the file ``b/k``.

Start reading at :mod:`~fileserver.gateway.s3.app`.

* ``authentication``, ``signatures``: identify the sender of a request
* ``payload``, ``aws_chunked``, ``integrity``, ``checksums``: receive and verify bodies
* ``bucket_rules``: knows which buckets have versioning or lifecycle rules
* ``sts``, ``minio_extensions``: answer or refuse the requests that aren't part of S3
* ``api``: the operations, with ``errors`` and ``xml`` for their responses
"""
