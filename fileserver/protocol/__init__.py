"""The line protocol in both directions, between bytes and the types of :mod:`fileserver.model`. Nothing here does I/O.

A server reads with ``parser`` and writes with ``replies``. A client writes with ``encoder`` and reads with
``reply_parser``. ``grammar`` declares each request once, for both of them.
"""
