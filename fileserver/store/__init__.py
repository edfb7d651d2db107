"""The files, in memory. Servers that apply the same log have the same files.

Start with :class:`~fileserver.store.store.Store`. This package does no I/O, has no clock, and imports nothing from the
rest of `fileserver` but the model.
"""
