"""The HTTP server under REST, the page and S3. An API plugs in as described in ``messages``.

* ``port``, ``connection``, ``tls``, ``metrics``: accept connections, enforce limits and timeouts, and count requests
* ``guard``: refuses what pages of other sites have caused
* ``conditions``, ``content_types``: what both APIs need to serve a file

Requests are parsed by :mod:`fileserver.host.http_parser`, which the server process uses too.
"""
