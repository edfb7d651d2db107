"""The HTTP API and the web page: a process of its own next to each server, built with Starlette.

Start reading at :func:`~fileserver.gateway.rest.app.make_app`, which lists the routes.

* ``serving``, ``http_connection``, ``https_connection``, ``metrics``: accept connections and count their requests
* ``line_client``, ``asyncio_channel``, ``asyncio_driver``, ``private_connections``, ``server_status``: talk to
  the server
* ``request_guard``, ``authentication``: decide whether a request is allowed, and who sends it
* ``arguments``, ``preconditions``, ``uploads``, ``digests``, ``kept_attributes``: read requests
* ``content_responses``, ``content_types``, ``problems``: build responses
* ``routes``: a module for each group of paths
* ``s3``: the S3 port
* ``page``: the web page, in JavaScript
"""
