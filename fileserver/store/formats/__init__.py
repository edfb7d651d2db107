"""Data formats of the store: batches of proposals in the log, snapshots, and the records in dumps and digests.

Since cluster version 8, the encodings of records follow from their declarations (:mod:`fileserver.model.schema`). The
earlier ones are frozen in :mod:`fileserver.store.formats.released`.
"""
