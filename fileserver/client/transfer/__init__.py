"""Copies trees of files between a local directory and a folder of the cluster, for the clients and ``quintet-fs``.

Start with `put` or `get`. Each lists both sides (`local`, `remote`) of a `transfer` by the rules of `selection`, skips
what is the same (`comparison`), and copies the rest in `parallel`. `get` makes all local changes through `target`,
which flushes them, and `follow` repeats it whenever the folder changes. `ends` interprets the caller's arguments, and
`methods` has the clients' methods.

Paths are bytes, relative to the directory or folder. That of a directory ends in ``/``, and that of the top is empty.
"""
