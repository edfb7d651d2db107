"""What the search tries: every request of the grammar, with a few values for each field, and the gateway's."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from typing import Final

from fileserver.model.commands import DECLARATIONS
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.protocol.grammar import GRAMMAR, Syntax
from tests.stage5_evidence.fuzzing.costs.web import for_file, is_web

FIRST_FILE: Final = "d/0"
EACH_FILE: Final = "d/{n}"
_SMALL: Final = "write d/0 <4000>"
_LARGE: Final = "write d/0 <1> & truncate d/0 33554432"
_KEEP: Final = "keep 1 0 0"
SETUPS: Final = (
    (_SMALL,),
    (_KEEP, _SMALL),
    (_LARGE,),
    ("lifecycle d/ <rules>", _SMALL),
    ("attributes <attributes> & " + _SMALL,),
    (
        "add-user u1 <user>",
        "auth u1 secret",
        "set-quota 0 1000000 d/ & upload-begin d/0 u1 & lease u1 60 1",
        _SMALL,
    ),
    ("add-user u1 <user>", "auth u1 secret", "keep 1 86400000000 3 d/", _SMALL, "500* write history <1>"),
)
"""How states begin. Each has `FIRST_FILE` as version 1. The last is what the manual recommends, with a full history."""
WEB_TEMPLATES: Final = (
    "s3 GET /",
    "s3 HEAD /d",
    *(f"s3 GET /d?{query}" for query in ("list-type=2", "list-type=2&max-keys=1", "delimiter=/&max-keys=1")),
    *(f"s3 GET /d?{query}" for query in ("versions", "versions&max-keys=1", "versions&delimiter=/&max-keys=1")),
    *(f"s3 GET /d?{query}" for query in ("uploads", "uploads&max-uploads=1", "versioning", "lifecycle", "policy")),
    *(f"s3 GET /d/{{file}}{query}" for query in ("", "?versionId={id}", "?tagging", "?uploadId=u1&max-parts=1")),
    "s3 GET /d/{file} range:bytes=0-0",
    "s3 GET /d/{file}?attributes x-amz-object-attributes:ETag,ObjectParts",
    "s3 HEAD /d/missing",
    *(f"http GET /files?prefix=d/{query}" for query in ("", "&limit=1", "&delimiter=/&limit=1", "&format=zip")),
    *(f"http GET /files/d/{{file}}{query}" for query in ("", "?version={old}", "?at={old}")),
    *(f"http GET /{path}" for path in ("versions/d/{file}", "replaced?path=d/{file}", "deleted?prefix=d/&limit=1")),
    *(f"http GET /{path}" for path in ("log?from={old}&to={old}", "log/{old}", "rules", "rights", "sizes?prefix=d/")),
    *(f"http GET /{path}" for path in ("buckets", "left-behind?from=d/&to=e/")),
    "s3 PUT /d/new <1000>",
    "s3 PUT /d/{file} <1000>",
    "s3 PUT /d/copy x-amz-copy-source:d/{file}",
    "s3 PUT /d/copy x-amz-copy-source:d/{file}?versionId={id}",
    "s3 POST /d/{file}?uploads",
    "s3 DELETE /d/missing",
    "s3 DELETE /d/{file}",
    "s3 DELETE /d/{file}?versionId={id}",
    "s3 POST /d?delete <objects:{file}>",
    "s3 POST /d?delete <versions:{file}>",
    "http PUT /files/d/{file} <1000>",
    "http POST /files/d/{file}?append <1000>",
    "http POST /files/d/counter?incr=1",
    "http POST /revert/d/{file}?version={old}",
    "http DELETE /files/d/{file}",
)
"""Requests of the gateway, for `for_file`. Each changes only a few files."""
WEB_REQUESTS: Final = (
    *(for_file(template, 0) for template in WEB_TEMPLATES),
    "s3 DELETE /d",
    "http POST /revert?prefix=d/&at=1",
    "http POST /undo?prefix=d/&since=2&skip_changed=true",
    "http MOVE /files/d/ destination:/files/e/",
    "http DELETE /versions?prefix=d/",
    "http DELETE /files?prefix=d/",
)

_VALUES: Final = {
    "name": (FIRST_FILE, EACH_FILE),
    "target": (EACH_FILE, FIRST_FILE),
    "prefix": ("d/", "d/{n}/"),
    "bucket": ("d/", "b{n}/"),
    "numbytes": ("<1>", "<1000>", "<20000>"),
    "offset": ("1000", "{n}00000"),
    "size": ("1", str(PIECE_BYTES), "{n}00000"),
    "count": ("3", "100000"),
    "part": ("{n}",),
    "revision": ("1000000",),
    "checksum": ("*", "0"),
    **dict.fromkeys(("version", "at", "when"), ("1", "{now}")),
    **dict.fromkeys(("upload", "lease", "former", "user"), ("u1", "v{n}")),
    **dict.fromkeys(("first", "microseconds", "bytes"), ("0",)),
    **dict.fromkeys(("folders", "is-prefix", "deleted", "is-new", "versions"), ("0", "1")),
    **dict.fromkeys(("exptime", "seconds"), ("60",)),
    "files": ("1000000",),
}
"""Any other placeholder is 1."""
_OWN_VALUES: Final = {
    **{word: {"exptime": ("60", "keep")} for word in ("write", "cas")},
    "incr": {"name": ("d/counter", EACH_FILE)},
    "lifecycle": {"numbytes": ("<rules>",), "checksum": ("0",)},
    "set-bucket": {"numbytes": ("<bucket>",)},
    "set-locks": {"numbytes": ("<spans>",)},
    "tag": {"numbytes": ("<tags>",)},
    "upload-complete": {"numbytes": ("<parts>",)},
    **{word: {"name": _VALUES["user"], "numbytes": ("<user>",)} for word in ("add-user", "change-user")},
    **{word: {"target": ("e/",)} for word in ("rename-all", "rename-all-new")},
}


def rule_of(request: str) -> Syntax:
    """Return the syntax of a request."""
    return GRAMMAR[request.split(maxsplit=1)[0].encode()]


def is_command(request: str) -> bool:
    """Return whether a request goes through the log."""
    if is_web(request):
        return request.split()[1] not in ("GET", "HEAD")
    return rule_of(request).kind in DECLARATIONS


def requests_of(syntax: Syntax) -> Iterator[str]:
    """Yield each combination of values, without the optional fields and with all of them."""
    word, *placeholders = syntax.usage.split()
    values = _VALUES | _OWN_VALUES.get(word, {})
    choices = [values.get(each.strip("[<>]"), ("1",)) for each in placeholders]
    for count in sorted({syntax.required, len(choices)}):
        for fields in product(*choices[:count]):
            yield " ".join((word, *fields))
