"""Recomputes the store's bookkeeping from its primary data, and compares. Start with `check`."""
