"""Sends unsigned requests to the S3 port, including ones that no SDK would send."""

import http.client
import socket
from contextlib import closing


def raw(server, method, path, headers=(), body=None):
    """Return the status, headers and body of the response to an unsigned request."""
    with closing(http.client.HTTPConnection(str(server.address(1, "s3")), timeout=60)) as connection:
        connection.request(method, path, body, dict(headers))
        response = connection.getresponse()
        return response.status, response.headers, response.read()


def begin(server, line, *headers):
    """Send the head of a request, and return the socket."""
    host, _, port = str(server.address(1, "s3")).rpartition(":")
    connection = socket.create_connection((host, int(port)), 60)
    connection.sendall("\r\n".join((f"{line} HTTP/1.1", f"Host: {host}:{port}", *headers, "", "")).encode())
    return connection
