"""Kept versions: their rules, the lifecycle rules of S3, and both as text. Start with `kept`."""
