"""The HTTP server under REST, the page and S3."""
