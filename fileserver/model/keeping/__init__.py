"""Kept versions: their rules, and the lifecycle rules of S3. Start with `kept`."""
