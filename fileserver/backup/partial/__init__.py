"""``restore --only``: bring some files of a backup back into a cluster that is in use.

:mod:`~fileserver.backup.partial.selection` reads them, and :mod:`~fileserver.backup.partial.writing` writes them.
"""
