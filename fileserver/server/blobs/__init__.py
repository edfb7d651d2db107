"""Keeps a server's blobs (:mod:`fileserver.model.content.blobs`) on its disk, with memory as a cache.

Start with :mod:`~fileserver.server.blobs.states`. :mod:`~fileserver.server.blobs.blob_store` connects the parts.
"""
