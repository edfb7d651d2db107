"""A client that is created before gevent patches the standard library, as under ``gunicorn --preload``."""

import ssl

from fileserver import testing
from fileserver.client import Client

_, NATIVE_CONTEXT, *_ = ssl.SSLContext.__mro__


class PatchedContext(ssl.SSLContext):
    """Stands in for gevent's class. The inherited setters would recurse once it has taken its parent's name."""

    minimum_version = NATIVE_CONTEXT.minimum_version
    options = NATIVE_CONTEXT.options
    verify_flags = NATIVE_CONTEXT.verify_flags
    sslsocket_class = ssl.SSLSocket


def test_tls_works_if_ssl_is_patched_after_the_client_was_created(monkeypatch):
    with testing.cluster(tls=True) as cluster, Client(cluster.servers, tls=cluster.tls) as client:
        monkeypatch.setattr(ssl.SSLContext, "sslsocket_class", None)  # Earlier contexts can't create sockets any more.
        monkeypatch.setattr(ssl, "SSLContext", PatchedContext)
        assert client.write("a", "content") == 1
