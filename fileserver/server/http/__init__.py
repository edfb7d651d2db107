"""The HTTP port, as the server process sees it.

``web_process`` starts :mod:`fileserver.gateway`, which serves the port. While that doesn't work, ``fallback`` answers
the probes. ``origins`` says which requests of browsers are accepted, and ``introductions`` on whose behalf the web
process connects to the server. Both processes use ``parser``, ``limits`` and ``event_streams``.
"""
