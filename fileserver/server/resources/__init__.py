"""A server's memory and disk space: how much is left, and what happens when either runs short."""
