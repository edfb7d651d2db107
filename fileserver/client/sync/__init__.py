"""Copies trees of files between a local directory and a folder of the cluster, for ``bin/fs put`` and ``get``.

Start with `upload` or `download`. Each lists both sides (`local`, `remote`) without the `exclusions`, skips what is the
same (`comparison`), and transfers the rest in parallel (`transfer`). A download makes all local changes through
`target`, which flushes them. `follow` repeats a download whenever the folder changes.

Paths are bytes, relative to the directory or folder. That of a directory ends in ``/``, and that of the top is empty.
"""
