"""The snapshots, batches and digests of earlier releases. They are frozen, like `fileserver.model.formats.released`.

All of them are still read. Those of release 0.8.0 are also written, while a store is below `NAMED_FIELDS_SINCE`.
"""
