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
from fileserver.model.s3.buckets import is_valid_bucket_name
from fileserver.model.users import ANYONE, OPERATOR, USER_BYTES_MAX

USER: Final = "QUINTET_ADMIN_USER"
SECRET: Final = "QUINTET_ADMIN_SECRET"
SECRET_FILE: Final = "QUINTET_ADMIN_SECRET_FILE"
BUCKETS: Final = "QUINTET_BUCKETS"
HOSTS: Final = "QUINTET_HOSTS"
_DEFAULT_USER: Final = "admin"


@attrs.frozen
class Environment:
    """What the variables ask for."""

    user: str
    secret: str = attrs.field(repr=False)
    buckets: tuple[str, ...]
    hosts: tuple[str, ...]


def read_environment() -> Environment:
    """Return the settings, or raise a ConfigError that names the variable and never quotes the secret."""
    return Environment(user=_user(), secret=_secret(), buckets=_buckets(), hosts=parse_http_hosts(HOSTS, _items(HOSTS)))


def _user() -> str:
    name = os.environ.get(USER, "").strip() or _DEFAULT_USER
    # The name has to fit into the Authorization headers of HTTP and S3, where colons and commas separate fields.
    if len(name) > USER_BYTES_MAX or not re.fullmatch("[A-Za-z0-9._@+=-]+", name):
        raise ConfigError(USER, f"{name!r} is invalid: use up to {USER_BYTES_MAX} ASCII letters, digits and ._@+=-")
    if name.encode() in (ANYONE, OPERATOR):
        raise ConfigError(USER, f"{name!r} is reserved: choose another name")
    return name


def _secret() -> str:
    text = os.environ.get(SECRET, "")
    file = os.environ.get(SECRET_FILE, "")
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


def _buckets() -> tuple[str, ...]:
    names = _items(BUCKETS)
    for name in names:
        if not is_valid_bucket_name(name):
            raise ConfigError(
                BUCKETS,
                f"{name!r} is not a valid bucket name: use 3 to 63 lower-case letters and digits, with dots or hyphens "
                "between them, and separate names with commas",
            )
    return tuple(names)


def _items(variable: str) -> list[str]:
    items = (item.strip() for item in os.environ.get(variable, "").split(","))
    return [item for item in items if item]
