"""The HTTP and S3 ports, as the server process sees them.

``gateway_process`` starts :mod:`fileserver.gateway`, which serves the ports, and ``gateway_channel`` receives its
connections. While the gateway doesn't work, ``fallback`` answers the probes.
"""
