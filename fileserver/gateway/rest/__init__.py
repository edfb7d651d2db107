"""The API of the HTTP port: files, lists, the history, probes and the web page.

Start reading at :mod:`~fileserver.gateway.rest.app`, which lists the routes.

* ``routes``: the handlers
* ``authentication``, ``arguments``, ``preconditions``, ``bodies``, ``digests``, ``attribute_headers``: read requests
* ``responses``, ``problems``, ``cors``, ``zip_writer``: build responses
* ``page_cookie``: the web page's sign-in
* ``disclosure``: hides the cluster's details from unauthenticated external clients
* ``long_work``: keeps requests that compute much from stalling the others
"""
