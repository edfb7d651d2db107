"""The operations of S3. ``routing`` finds the handler of a request, which gets an ``S3Call``."""
