"""The settings for TLS: those for all ports, combined with those for one."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import attrs

from fileserver.config.addresses import PORTS
from fileserver.config.checks import ConfigError, check_keys


@attrs.frozen(slots=True)
class TlsConfig:
    """How a server encrypts the connections to one of its ports. Paths may be relative to the configuration file."""

    cert: str
    """The certificate, a file in PEM format. In all paths, ``{id}`` stands for the server's id."""
    key: str | None = None
    """The private key; None if it is in the same file."""
    ca: str | None = None
    """The authorities that certificates of clients and other servers must come from."""
    client_cert: str = "none"
    """Whether clients have certificates: ``none``, ``optional`` or ``required``."""
    allow_plain: bool = False
    """Whether the port also accepts connections without TLS."""


def check_tls(key: str, value: Any) -> dict[str, Any]:
    """Check the object in the file. It is kept as it is, so that :func:`tls_of` can name the key of a setting."""
    if not isinstance(value, dict):
        raise ConfigError(key, 'must be an object, such as {"cert": "server-{id}.pem", "key": "server-{id}.key"}')
    settings = tuple(field.name for field in attrs.fields(TlsConfig))
    check_keys(key, value, required=(), optional=(*settings, *PORTS))
    for port in PORTS:
        own = value.get(port, {})
        if own is not False:
            if not isinstance(own, dict):
                raise ConfigError(f"{key}.{port}", "must be an object, or false for no encryption")
            check_keys(f"{key}.{port}", own, required=(), optional=settings)
        tls_of(value, port)
    return value


def _section(tls: Mapping[str, Any], port: str) -> str:
    """Return whose own settings apply to a port. The S3 port is protected like the HTTP port, unless it has some."""
    return "http" if port == "s3" and port not in tls else port


def key_of(tls: Mapping[str, Any], port: str, name: str) -> str:
    """Return which key of the file has a setting of a port."""
    port = _section(tls, port)
    return f"tls.{port}.{name}" if name in (tls.get(port) or {}) else f"tls.{name}"


def tls_of(tls: Mapping[str, Any], port: str) -> TlsConfig | None:
    """Combine the settings for all ports with those for one."""
    own = tls.get(_section(tls, port), {})
    if own is False:
        return None
    found = {key: value for key, value in {**tls, **own}.items() if key not in PORTS}
    if not found:
        return None

    def check(name: str, is_valid: bool, why: str) -> None:
        if not is_valid:
            raise ConfigError(key_of(tls, port, name), why)

    for name in ("cert", "key", "ca"):
        value = found.get(name)
        is_path = isinstance(value, str) and value != "" and "\0" not in value
        check(name, name not in found or is_path, "must be the path of a file")
    check("cert", "cert" in found, "is missing")
    mode = found.get("client_cert", "none")
    check("client_cert", mode in ("none", "optional", "required"), 'must be "none", "optional" or "required"')
    check("allow_plain", isinstance(found.get("allow_plain", False), bool), "must be true or false")
    check("ca", "ca" in found or mode == "none", f'is missing: "client_cert": "{mode}" needs it')
    why = 'is missing: servers recognise each other by it. For ports of clients only, add "peer": false'
    check("ca", "ca" in found or port != "peer", why)
    return TlsConfig(**found)
