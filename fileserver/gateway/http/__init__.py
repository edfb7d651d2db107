"""The HTTP server under REST, the page and S3. An API plugs in as described in ``messages``.

* ``port``, ``connection``, ``metrics``: accept connections, enforce limits and timeouts, and count requests
* ``opening``, ``responder``, ``wire``, ``tls`` and others: the layers of one connection, which ``connection`` lists
* ``transfer_limiter``, ``budget``, ``turns``: share the process's memory, open files and time between its clients
* ``overload``: reports evictions and waiting transfers
* ``guard``: refuses what pages of other sites have caused
* ``perimeter``: keeps other machines out of a cluster without users
* ``conditions``, ``content_types``: what both APIs need to serve a file

Requests are parsed by :mod:`fileserver.host.http.parser`, which the server process uses too.

This server is our own, on the parser of httptools, because no library enforces our limits through its public interface.
Speed isn't the reason: aiohttp 3.14 and uvicorn 0.58 would add 45 to 95 us to a request. But both accept a head of 6
MB, have no limit for each address, and refuse the bare line feeds of nc. aiohttp drops trailers, so it would ignore a
checksum. Uvicorn waits for an unfinished head for ever, and drops the body if Java offers HTTP/2.
"""
