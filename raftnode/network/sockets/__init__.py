"""TCP connections between servers, with TLS or without."""
