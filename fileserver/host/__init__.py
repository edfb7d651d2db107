"""What the server process and the gateway both need from the machine and from each other.

Ports and TLS, logs, signals and programs; the rules that both apply to HTTP requests (``origins``, ``http_limits``,
``probes``, ``responses``); the first line of the gateway's connections to its server (``introductions``); and the files
of large content (``blob_format``).
"""
