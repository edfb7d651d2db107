"""The settings of buckets and objects, which S3 addresses with a parameter such as ``?cors``."""
