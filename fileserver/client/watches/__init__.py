"""Watches, and the mirrors that they keep up to date. Begin with ``watch``."""
