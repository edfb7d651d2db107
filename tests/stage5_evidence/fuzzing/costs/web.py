"""The steps of recipes that go to the S3 or HTTP port.

    s3 PUT /d/copy x-amz-copy-source:d/0
    http PUT /files/d/0 <1000>

The port, the method and the target come first, then headers without spaces, and last the body. ``<1000>`` is that many
bytes, and ``<objects:1>`` and ``<versions:1>`` are documents for DeleteObjects, with the files from ``d/1`` on.
"""

from __future__ import annotations

from base64 import b64encode
from hashlib import md5
from typing import Final, NamedTuple

from fileserver.model.s3.version_ids import format_id

PORTS: Final = ("s3", "http")
_DELETED_MAX: Final = 1000


def is_web(step: str) -> bool:
    """Return whether a step, without its repetition, is for the gateway."""
    return step.partition(" ")[0] in PORTS


def for_file(template: str, number: int) -> str:
    """Fill in ``{file}``, and its first version as ``{old}`` and ``{id}``. States begin with d/0, d/1 and so on."""
    values = {"{file}": number, "{old}": number + 1, "{id}": format_id(number + 1)}
    for placeholder, value in values.items():
        template = template.replace(placeholder, str(value))
    return template


class WebRequest(NamedTuple):
    """A parsed step."""

    port: str
    method: str
    target: str
    headers: dict[str, str]
    body: bytes

    @classmethod
    def parse(cls, step: str, size: int) -> WebRequest:
        """Read a step; a document names ``size`` files. Raises ValueError."""
        if len(words := step.split()) < 3:
            raise ValueError(f"{step!r} needs a method and a target, as in 's3 GET /d/0'")
        port, method, target, *rest = words
        body = _body(rest.pop().strip("<>"), size) if rest and rest[-1].startswith("<") else b""
        headers = {name.lower(): value for name, _, value in (each.partition(":") for each in rest)}
        if method in ("PUT", "POST"):
            headers["content-length"] = str(len(body))
        if body and port == "s3":
            headers["content-md5"] = b64encode(md5(body).digest()).decode()
        return cls(port, method, target, headers, body)


def _body(word: str, size: int) -> bytes:
    if word.isdecimal():
        return b"x" * int(word)
    kind, _, first = word.partition(":")
    if kind not in ("objects", "versions") or not first.isdecimal():
        raise ValueError(f"<{word}> must be a number of bytes, or like <objects:1> or <versions:1>")
    fields = "<Key>{file}</Key>" + "<VersionId>{id}</VersionId>" * (kind == "versions")
    numbers = range(int(first), int(first) + min(size, _DELETED_MAX))
    return f"<Delete>{''.join(for_file(f'<Object>{fields}</Object>', each) for each in numbers)}</Delete>".encode()
