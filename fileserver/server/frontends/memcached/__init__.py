"""Memcached's text protocol, over the same files.

The parser turns lines into calls (`calls`), which say what to ask of the service and how to reply. The conversation
executes them like requests of the line protocol, with the same batches, limits, timeouts and shutdown.
"""
