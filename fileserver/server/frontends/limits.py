"""What clients are allowed: how many there may be, how much memory they may use, and how long they may take."""

from __future__ import annotations

import resource
from typing import Final

import attrs

from fileserver.host.ports.pre_auth_limiter import default_places
from fileserver.host.process import memory_shares
from fileserver.model.files import MAX_FILE_BYTES_DEFAULT
from fileserver.platforms.machine import hidden_open_files_max

FILES_RESERVED: Final = 320
"""Open files that clients can't use up, since a server that can't open its log stops: 64 for the server itself and for
other servers, 64 each for HTTP and S3, and the rest for connections to the peer port from unknown hosts."""


def max_connections_default() -> int:
    """Return how many client connections the limit on open files leaves room for."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return limit - min(FILES_RESERVED, limit * 7 // 8)


def _handshakes_default() -> int:
    # Twice as many clients can wait, and unauthenticated connections need open files too.
    return max(min(default_places(), max_connections_default() // 4), 1)


def raise_open_files_limit(wanted: int = 65536) -> int:
    """Raise this process's soft limit on open files to ``wanted``, or as far as possible, and return the result."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if cap := hidden_open_files_max():
        wanted = min(wanted, cap)
        # All connection limits derive from the soft limit, so it mustn't promise more than the kernel grants.
        if soft == resource.RLIM_INFINITY or soft > cap:
            resource.setrlimit(resource.RLIMIT_NOFILE, (cap, hard))
            return cap
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return soft
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    while wanted > soft:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return wanted
        except ValueError:  # macOS calls the hard limit infinite, but older releases refuse high values.
            wanted //= 2
    return soft


@attrs.frozen(slots=True, kw_only=True)
class Limits:
    """What clients are allowed."""

    max_file_bytes: int = MAX_FILE_BYTES_DEFAULT
    request_progress_timeout_seconds: float = 60.0
    """How long a client may stop in the middle of a request, or of reading a reply."""
    idle_timeout_seconds: float = 0.0
    """How long a connection may be idle between requests; 0 = forever."""
    staging_memory_bytes: int = attrs.field(factory=memory_shares.STAGING.here)
    """How much memory content may take before it is in a file (``service.uploads.staging_memory``)."""
    uploads: int = attrs.field(factory=memory_shares.UPLOADS.here)
    """How many connections may send large content at a time. Others wait (``frontends.upload_limiter``)."""
    crowd: int = attrs.field(factory=memory_shares.UNCROWDED_CONNECTIONS.here)
    """With more connections than this, less is received from each at once, and medium uploads take turns too."""
    max_connections: int = attrs.field(factory=max_connections_default)
    reserved_connections: int = 8
    """How many more there may be for operators on this machine. They use the server's share of `FILES_RESERVED`."""
    connections_per_address: int = 0
    """How many connections there may be from each other machine; 0 for any number."""
    sign_in_seconds: float = 30.0
    """How long a connection may be idle before it has signed in, if that is necessary.

    A client that may write nothing and hasn't signed in also has to send each request within this time.
    """
    unauthenticated_bytes: int = attrs.field(factory=memory_shares.PRE_AUTH_INPUT.here)
    """How much memory all such clients may take."""
    handshakes: int = attrs.field(factory=_handshakes_default)
    """How many TLS handshakes may be in progress. Further clients wait (``host.ports.pre_auth_limiter``)."""

    @property
    def check_seconds(self) -> float:
        """How often to look for clients that have taken too long."""
        timeouts = (self.request_progress_timeout_seconds, self.idle_timeout_seconds)
        return min(1.0, *(seconds / 4 for seconds in timeouts if seconds))
