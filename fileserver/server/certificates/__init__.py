"""A cluster's own certificate authority, whose key is on every server. Start with ``authority.py``."""
