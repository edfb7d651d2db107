"""The second process of a server, which translates HTTP and S3 into requests of the client.

Start reading at :mod:`~fileserver.gateway.serving`, which puts the parts together.

* ``http``: the one HTTP server, with all that the APIs have in common
* ``upstreams``, ``asyncio_driver``, ``asyncio_channel``, ``private_connections``: reach the server process
* ``rest``: the API of the HTTP port
* ``s3``: the API of the S3 port
* ``page``: the web page, in JavaScript, which ``rest`` serves
"""
