"""Shows a folder as a directory, on any number of machines at once.

Start with :mod:`~fileserver.mount.file_system`, which has all operations and knows nothing of the kernel. ``fuse``
connects it to Linux, and the simulator connects it to a model.
"""
