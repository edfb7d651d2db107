"""Data formats of the store: batches of proposals in the log, snapshots, and the results that snapshots contain.

Formats that are no longer written are read by :mod:`fileserver.store.formats.released`. Where a chunk has only gained
fields, its reader has defaults for them.
"""
