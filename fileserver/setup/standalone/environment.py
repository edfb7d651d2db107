"""Read and validate the variables of ``standalone``. An empty variable counts as unset."""

from __future__ import annotations

import os
import re
from typing import Final

import attrs

from fileserver.client.access.chosen_secrets import LENGTH_MIN, check_secret
from fileserver.client.errors import BadRequestError
from fileserver.client.options import bare_secret, read_secret
from fileserver.config import ConfigError
from fileserver.config.json_format import parse_http_hosts
from fileserver.model.access.users import ANYONE, OPERATOR, USER_BYTES_MAX
from fileserver.model.s3.buckets import is_valid_bucket_name

USER: Final = "QUINTET_ADMIN_USER"
SECRET: Final = "QUINTET_ADMIN_SECRET"
SECRET_FILE: Final = "QUINTET_ADMIN_SECRET_FILE"
BUCKETS: Final = "QUINTET_BUCKETS"
HOSTS: Final = "QUINTET_HOSTS"
ENCRYPTED_DISKS: Final = "QUINTET_ENCRYPTED_DISKS"
DOWNLOAD: Final = ":download"
_DEFAULT_USER: Final = "admin"
_BOOLEANS: Final = {"true": True, "1": True, "false": False, "0": False}


@attrs.frozen
class Environment:
    """What the variables ask for."""

    user: str
    secret: str = attrs.field(repr=False)
    buckets: tuple[str, ...]
    hosts: tuple[str, ...]
    public_buckets: frozenset[str] = frozenset()
    encrypted_disks: bool | None = None
    """None leaves the decision to ``cluster.json``."""


def read_environment() -> Environment:
    """Return the settings, or raise a ConfigError that names the variable and never quotes the secret."""
    entries = _items(_value(BUCKETS))
    return Environment(
        user=_user(),
        secret=_secret(),
        buckets=tuple(_bucket_name(entry) for entry in entries),
        hosts=_hosts(),
        public_buckets=frozenset(_bucket_name(entry) for entry in entries if entry.endswith(DOWNLOAD)),
        encrypted_disks=_encrypted_disks(),
    )


def _user() -> str:
    name = _value(USER) or _DEFAULT_USER
    # The name has to fit into the Authorization headers of HTTP and S3, where colons and commas separate fields.
    if len(name) > USER_BYTES_MAX or not re.fullmatch("[A-Za-z0-9._@+=-]+", name):
        raise ConfigError(USER, f"{name!r} is invalid: use up to {USER_BYTES_MAX} ASCII letters, digits and ._@+=-")
    if name.encode() in (ANYONE, OPERATOR):
        raise ConfigError(USER, f"{name!r} is reserved: choose another name")
    return name


def _secret() -> str:
    text = os.environ.get(SECRET, "").strip()
    file = _value(SECRET_FILE)
    if text and file:
        raise ConfigError("", f"both {SECRET} and {SECRET_FILE} are set: unset one of them")
    if not text and not file:
        raise ConfigError(
            "",
            f"the admin needs a secret of at least {LENGTH_MIN} characters: generate one with openssl rand -hex 20, "
            f"and set {SECRET} or {SECRET_FILE}",
        )
    try:
        if file:
            text = read_secret(file) or ""
        return check_secret(bare_secret(text), is_key=False)  # Every valid token is also a valid key.
    except (ValueError, BadRequestError) as error:
        raise ConfigError(SECRET_FILE if file else SECRET, str(error)) from error


def check_new_secret(secret: str) -> None:
    """Raise ConfigError for a secret in quotes. A volume that already has one keeps working with it."""
    _reject_quotes(SECRET_FILE if _value(SECRET_FILE) else SECRET, secret)


def _bucket_name(entry: str) -> str:
    name = entry.removesuffix(DOWNLOAD)
    if ":" in name:
        raise ConfigError(
            BUCKETS, f"{entry!r} is invalid: only {DOWNLOAD}, which lets everybody read, can follow a bucket name"
        )
    if not is_valid_bucket_name(name):
        raise ConfigError(
            BUCKETS,
            f"{name!r} is not a valid bucket name: use 3 to 63 lower-case letters and digits, with dots or hyphens "
            "between them, and separate names with commas",
        )
    return name


def _hosts() -> tuple[str, ...]:
    unquoted = re.sub("[\"']", "", os.environ.get(HOSTS, ""))
    hosts = parse_http_hosts(HOSTS, _items(unquoted))
    for host in hosts:
        if mistake := re.search(r"[`“”;|=$#{}()\\]", host):
            why = f"{host!r} is not a host name, because it contains {mistake[0]!r}: separate plain names with commas"
            raise ConfigError(HOSTS, why)
    return hosts


def _encrypted_disks() -> bool | None:
    text = _value(ENCRYPTED_DISKS)
    if not text:
        return None
    if text.lower() not in _BOOLEANS:
        raise ConfigError(ENCRYPTED_DISKS, f"{text!r} is invalid: use true or false")
    return _BOOLEANS[text.lower()]


def _items(text: str) -> list[str]:
    items = (item.strip() for item in text.split(","))
    return [item for item in items if item]


def _value(variable: str) -> str:
    text = os.environ.get(variable, "").strip()
    _reject_quotes(variable, text)
    return text


def _reject_quotes(variable: str, text: str) -> None:
    """Refuse a quoted value. Stripping the quotes would lock out an application that gets the same quoted secret."""
    if text.startswith(("'", '"')) and text.endswith(text[0]):
        why = "remove the quotes around the value: files and Compose's list syntax pass them on literally"
        raise ConfigError(variable, why)
