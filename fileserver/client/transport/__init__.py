"""Reaching a server: choosing one, connecting, sending requests, and deciding when to try another.

For each request, ``servers`` chooses a server, ``connection`` sends the request, and ``retries`` decides when to try
again. Of the rest of the client, these modules import ``errors`` only.
"""
