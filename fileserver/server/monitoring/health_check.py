"""The health check of a container, which works with any ports and TLS settings. The image has Python, but no curl."""

from __future__ import annotations

import json
import ssl
import sys
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import Final
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from fileserver.host.state_format import CONTACT_NAME, content_of
from fileserver.platforms import probes

_TIMEOUT_SECONDS: Final = 4
_USUAL_ADDRESS: Final = "127.0.0.1:8180"


def urlopen(url: str, config_file: str = "/etc/quintet/cluster.json", directory: str = "/var/lib/quintet") -> None:
    """Request a probe of the server on this machine, with TLS if its port requires that.

    The usual address, 127.0.0.1:8180, stands for wherever the server in ``directory`` serves HTTP.

    The server's certificate isn't verified: it needn't name 127.0.0.1, and nothing secret is sent. If the port requires
    a client certificate, the server's own is used, which the configuration and the server's directory lead to.

    Raises:
        OSError: the server isn't healthy, or doesn't answer.
    """
    url = _with_recorded_address(url, Path(directory))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if url.startswith("http:"):
        try:
            _get(url, context)
        except OSError as error:
            # A port with TLS replies with 400, or closes the connection while there is no gateway.
            if isinstance(error, HTTPError) and error.code != HTTPStatus.BAD_REQUEST:
                raise
        else:
            return
    context = _own_certificate(Path(config_file), Path(directory)) or context
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    _get(url.replace("http:", "https:", 1), context)


def _with_recorded_address(url: str, directory: Path) -> str:
    """Replace the usual address with the server's record. Its configuration may have been edited since it started."""
    scheme, is_usual, path = url.partition(f"://{_USUAL_ADDRESS}/")
    if not is_usual:
        return url
    for pid_file in directory.glob("server-*/pid"):
        with suppress(OSError, ValueError, KeyError):
            contact = json.loads(content_of(pid_file.with_name(CONTACT_NAME).read_bytes()))
            if contact.get("http_has_tls"):  # An attempt without TLS would count as a client's error.
                scheme = "https"
            return f"{scheme}://{contact['http']}/{path}"
    return url


def _get(url: str, context: ssl.SSLContext) -> None:
    # Docker passes the host's proxy settings into containers.
    build_opener(ProxyHandler({}), HTTPSHandler(context=context)).open(url, timeout=_TIMEOUT_SECONDS).close()


def _own_certificate(config_file: Path, directory: Path) -> ssl.SSLContext | None:
    """Return a context with the certificate of the server in a directory, if its HTTP port requires one of clients."""
    from fileserver.config import load_config  # noqa: PLC0415 - it takes time, and the check runs every few seconds
    from raftnode.network.tls.certificates import client_context  # noqa: PLC0415

    prepared = directory / "cluster.json"  # by init or join
    for pid_file in directory.glob("server-*/pid"):
        config = load_config(config_file if probes.exists(config_file) else prepared)
        tls = config.tls_of("http")
        files = config.tls_files("http", int(pid_file.parent.name.removeprefix("server-")))
        if tls is not None and files is not None and tls.client_cert == "required":
            return client_context(files)
    return None


if __name__ == "__main__":
    urlopen(*sys.argv[1:])
