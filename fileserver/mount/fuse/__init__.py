"""Connects the file system to Linux, by speaking the FUSE protocol on ``/dev/fuse``.

Start with :mod:`~fileserver.mount.fuse.serving`, which is the life of a mount. A request is read there, becomes a call
in ``dispatcher``, and reaches the file system through ``operations``. No library does this for us: those for Python
lack either locks or invalidations.

This process answers the requests for its mount point, so it must never use a path in there.
"""
