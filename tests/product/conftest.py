"""Fixtures of the product test."""

import ssl

import pytest

from fileserver.client.drivers.encryption import close_abandoned_socket


@pytest.fixture(autouse=True)
def _close_abandoned_sockets(monkeypatch):
    """Apply our client's workaround to boto3 and ``http.client``, which also connect while servers crash."""
    wrap_socket = ssl.SSLContext.wrap_socket

    def wrap_or_close(*arguments, **options):
        try:
            return wrap_socket(*arguments, **options)
        except OSError as error:
            close_abandoned_socket(error)
            raise

    monkeypatch.setattr(ssl.SSLContext, "wrap_socket", wrap_or_close)
