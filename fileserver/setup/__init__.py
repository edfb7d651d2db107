"""Prepare a machine's directory for a secure cluster. Start with ``founding.py`` and ``joining.py``."""
