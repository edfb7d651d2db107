"""The query parameters that select what a GET of a bucket or an object returns."""

BUCKET_READS = """acl cors encryption lifecycle location logging notification ownershipControls policy policyStatus
    publicAccessBlock tagging uploads versioning versions website""".split()  # noqa: SIM905
OBJECT_READS = ("acl", "attributes", "retention", "tagging", "uploadId=1", "versionId=null")
