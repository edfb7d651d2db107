"""``/openapi.json``: describes the routes for programs and their authors.

``/session`` isn't among them. It is for the web page, whose cookie replaces the header that programs send. Nor are
the page's other routes (those in ``overviews.py``, ``buckets.py`` and ``s3_clients.py``).

Client generators support only a part of OpenAPI. So each value has one type, each integer a format, and each pattern
matches the whole value. ``test_generated_clients.py`` runs the generators.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final, TypeAlias

from fileserver import __version__
from fileserver.client.arguments import DEFAULT_LINK_SECONDS
from fileserver.gateway.rest.attribute_headers import MODE_PATTERN
from fileserver.gateway.rest.encodings import CODINGS_PATTERN
from fileserver.gateway.rest.idempotency import KEY_LENGTH_MAX
from fileserver.gateway.rest.routes.locks import WAIT_SECONDS_MAX
from fileserver.gateway.rest.routes.rules import DAYS_MAX, VERSIONS_MAX
from fileserver.gateway.rest.routes.versions import LISTED_MAX
from fileserver.gateway.rest.transaction_steps import STEPS
from fileserver.gateway.rest.undo_session import FILES_MAX
from fileserver.model.access.users import USER_BYTES_MAX
from fileserver.model.commands import BY_PREFIX_FILES_MAX, TRANSACTION_COMMANDS_MAX
from fileserver.model.errors import Reason
from fileserver.model.files import COUNTER_MAX, COUNTER_MIN, MAX_EXPTIME_SECONDS, PATH_BYTES_MAX
from fileserver.model.keeping.kept import FATE_FIELDS
from fileserver.model.s3.signing import EXPIRES_SECONDS_MAX

Json: TypeAlias = dict[str, Any]

_AMOUNT: Final[Json] = {"type": "integer", "format": "int64", "minimum": COUNTER_MIN, "maximum": COUNTER_MAX}
_WHOLE: Final[Json] = {"type": "integer", "format": "int64", "minimum": 0, "maximum": 10**18 - 1}
_SECONDS: Final[Json] = {**_WHOLE, "maximum": MAX_EXPTIME_SECONDS}
_EXPIRY: Final[Json] = {"type": "string", "pattern": "^([0-9]{1,13}|keep)$"}
_NULLABLE_WHOLE: Final[Json] = {**_WHOLE, "type": ["integer", "null"]}
_BOOLEAN: Final[Json] = {"type": "boolean"}
_TEXT: Final[Json] = {"type": "string"}
_PATH: Final[Json] = {"type": "string", "minLength": 1, "maxLength": PATH_BYTES_MAX}
_NULLABLE_SECONDS: Final[Json] = {**_NULLABLE_WHOLE, "minimum": 1, "description": "null: never"}
_TAG: Final = r'((W/)?"[!#-~]*"|[0-9]+)'
_TAGS: Final[Json] = {"type": "string", "pattern": rf"^(\*|{_TAG}(, {_TAG})*)$"}
_STAR: Final[Json] = {"type": "string", "pattern": "^[*]$"}
_USER_NAME: Final[Json] = {"type": "string", "minLength": 1, "maxLength": USER_BYTES_MAX}
_BINARY: Final[Json] = {"schema": {**_TEXT, "format": "binary"}}
_ANYTHING: Final[Json] = {"application/octet-stream": _BINARY, "*/*": _BINARY}
"""A file can have any type, but generators return bytes only for the first of these."""
_CODINGS: Final[Json] = {**_TEXT, "pattern": f"^{CODINGS_PATTERN}$"}
_PLAIN: Final[Json] = {"text/plain": {"schema": _TEXT}}


def _object(required: Json, **optional: Json) -> Json:
    return {"type": "object", "required": [*required], "properties": required | optional}


_NAMES: Final[Json] = {"name": {**_TEXT, "description": "the escaped path, as in the line protocol"}, "path": _TEXT}
_CLIENT: Final[Json] = {"type": ["string", "null"], "description": "who made it, if known"}
_MODIFIED: Final[Json] = {"type": ["string", "null"], "format": "date-time", "description": "null: not known yet"}
_FATE: Final[Json] = {
    field.name: {**(_MODIFIED if field.is_date else _BOOLEAN), "description": field.description}
    for field in FATE_FIELDS
}
_DESCRIBED: Final[Json] = {
    **_NAMES,
    "version": _WHOLE,
    "size": _WHOLE,
    "expires_in": _NULLABLE_SECONDS,
    "modified": _MODIFIED,
}
_FILE: Final = _object(_DESCRIBED, lock={**_BOOLEAN, "description": "only present for a held lock"}, **_FATE)
_DATE: Final[Json] = {"type": "string", "format": "date-time"}
_WHEN: Final[Json] = {**_TEXT, "pattern": "^([0-9]{1,18}|[0-9]{4}-.+)$"}
_WHEN_OR_AGE: Final[Json] = {**_TEXT, "pattern": "^(0|[1-9][0-9]{0,17}|[0-9]{4}-.+|([0-9.]+[wdhms])+)$"}
_FOLDER: Final[Json] = {**_PATH, "pattern": r"^[\s\S]*[/]$"}
_EXPLICIT_PREFIX: Final[Json] = {**_PATH, "pattern": r"^([\s\S]*[/_.:-]|[\s\S]+[*])$"}
_INSTANT: Final = _object(
    {"version": _WHOLE, "date": {**_MODIFIED, "description": "of the last change up to that version"}}
)
_VERSION: Final = _object(
    {**_DESCRIBED, "attributes": {"type": "object", "additionalProperties": _TEXT}, "client": _CLIENT},
    deleted={**_BOOLEAN, "description": "it is a deletion"},
    kept={**_BOOLEAN, "description": "a rule keeps it"},
    moved={**_BOOLEAN, "description": "a rename has taken this kept version's file to another path"},
    latest={**_BOOLEAN, "description": "it is the current version, or the deletion that is in effect"},
    replaced={**_DATE, "description": "when a kept version was replaced or deleted"},
    renamed={**_DATE, "description": "when it got this path, if that was after it was written"},
    age={**_WHOLE, "description": "seconds since the change, if only the history has it"},
    id={**_WHOLE, "description": "S3's version id, if that isn't the version"},
    null={**_BOOLEAN, "description": "it is S3's null version"},
    retention={**_TEXT, "enum": ["governance", "compliance"], "description": "its mode under S3 Object Lock"},
    retain_until={**_DATE, "description": "when that retention ends"},
    **_FATE,
)
_USAGE: Final[Json] = {
    **_NULLABLE_WHOLE,
    "description": "under the rule's prefix; null if you asked for a longer one, and 0 unless you may read all of it",
}
_RULE: Final = _object(
    {
        "prefix": _TEXT,
        "state": {
            **_TEXT,
            "enum": ["keeping", "suspended", "ended"],
            "description": "an ended rule lasts as its versions do",
        },
        "left_out": {**_BOOLEAN, "description": "whether `keep --leave-out` has suspended it, and the safety net too"},
        "days": {"type": ["number", "null"], "format": "double", "description": "null: for ever"},
        "versions": {**_NULLABLE_WHOLE, "description": "for each file; null: any number"},
        "known_since": {**_INSTANT, "type": ["object", "null"], "description": "no earlier state is known"},
        "kept_versions": _USAGE,
        "kept_bytes": _USAGE,
        "locked": {**_BOOLEAN, "description": "whether each version is protected for the rule's days"},
        "object_lock": {**_BOOLEAN, "description": "whether the prefix is a bucket with S3 Object Lock"},
        "unlocked": {"type": "array", "items": _TEXT, "description": "longer prefixes that the operator has unlocked"},
    }
)
_TEXTS: Final[Json] = {"type": "array", "items": _TEXT}
_EXPLICIT: Final = "must end in `/`, `-`, `_`, `.` or `:`, or in a `*` that stands for any rest and isn't stored"
_PREFIXES: Final[Json] = {
    **_TEXTS,
    "description": f"prefixes of names; the empty one stands for all files, and any other new one {_EXPLICIT}",
}
_GRANTS: Final[Json] = {"read": _PREFIXES, "write": _PREFIXES, "admin": _PREFIXES}
_SET_DATE: Final[Json] = {**_MODIFIED, "description": "when the secret was set; null if unknown, or if there is none"}
_USE_DATE: Final[Json] = {**_MODIFIED, "description": "the last use, accurate to a day; null if none is on record"}
_SETTER: Final[Json] = {"type": ["string", "null"], "description": "the user who set the secret; null if unknown"}
_EXPIRES: Final[Json] = {
    "type": ["string", "null"],
    "description": "a date, a time from now such as `90d`, or `never` or null; without this field, the expiry stays",
}
_OLD_SECRET: Final = _object({"kind": {**_TEXT, "enum": ["key", "token"]}, "set": _SET_DATE, "ends": _DATE})
_USER: Final = _object(
    {
        "name": _TEXT,
        **_GRANTS,
        "has_token": _BOOLEAN,
        "has_key": _BOOLEAN,
        "requests_per_second": {**_WHOLE, "description": "the rate limit per server; 0: none"},
        "old_secrets": {"type": "array", "items": _OLD_SECRET, "description": "replaced secrets that still work"},
    },
    token_set=_SET_DATE,
    key_set=_SET_DATE,
    token_used=_USE_DATE,
    key_used=_USE_DATE,
    token_set_by=_SETTER,
    key_set_by=_SETTER,
    expires={**_MODIFIED, "description": "from when the user can't sign in; null for never"},
    is_expired={**_BOOLEAN, "description": "whether that date has come"},
    backup={**_BOOLEAN, "description": "the user may take backups"},
    backup_keys={**_BOOLEAN, "description": "those backups may contain the S3 keys"},
)
_WARNINGS: Final[Json] = {"warnings": {**_TEXTS, "description": "likely mistakes, for people to read"}}
_S3_SETTINGS: Final = _object(
    {
        "key": {**_TEXT, "description": "the secret key"},
        "access_key": {**_TEXT, "description": "the user's name"},
        "endpoint": {"type": ["string", "null"], "description": "the URL of an S3 port; null if there is none"},
        "region": _TEXT,
        "addressing_style": _TEXT,
    }
)
_LINK: Final = _object({"url": {**_TEXT, "format": "uri"}, "expires_in": _SECONDS})
_CHANGE: Final = _object(
    {
        "version": _WHOLE,
        "what": {**_TEXT, "enum": ["write", "append", "delete", "expire"]},
        **_NAMES,
        "size": {**_WHOLE, "description": "the bytes that were written or appended"},
        "age": {**_WHOLE, "description": "seconds since the change"},
        "client": _CLIENT,
    },
    date={**_MODIFIED, "description": "by the cluster's clock; `since` and `until` take it"},
    renamed_from={"type": ["string", "null"], "description": "for a rename's write: the old path, if it is known"},
    renamed_to={"type": ["string", "null"], "description": "for a rename's deletion: the new path, if it is known"},
)
_SERVER: Final = _object(
    {
        "id": _WHOLE,
        "http": {**_TEXT, "description": "the address of its HTTP port"},
        "voter": {**_BOOLEAN, "description": "whether it counts for majorities"},
        "status": {"type": ["object", "null"], "description": "as in /status; null if it doesn't answer"},
    },
    why={**_TEXT, "description": "why there is no status"},
)
_CLUSTER: Final[Json] = {
    "cluster": {**_TEXT, "description": "its name"},
    "id": {**_WHOLE, "description": "the server that answers"},
    "max_file_bytes": _WHOLE,
    "keeps_history": _BOOLEAN,
    "history_bytes": _WHOLE,
}
_INVERSES: Final[Json] = {
    "type": "array",
    "items": {"$ref": "#/components/schemas/Period"},
    "description": "to take this back, send POST /undo with each of these in turn; empty if that isn't possible",
}
_PROBLEM: Final = _object(
    {"title": _TEXT, "status": {"type": "integer", "format": "int32"}, "detail": _TEXT},
    code={
        **_TEXT,
        "description": "why the request was refused, if the status doesn't say; stable, unlike `detail`. "
        f"Later releases may add to these: {', '.join(reason.code for reason in Reason)}",
    },
    known_since={**_INSTANT, "description": "with 410 for `at` or `since`: from when on the state is known"},
    paths={**_TEXTS, "description": "with 409 for an undo: the files that are in the way"},
    would_lose={**_TEXTS, "description": "with 400: the files that would be lost; `allow_loss` accepts that"},
    undone={**_WHOLE, "description": "with `paths`: how many other files were changed; 0 unless the undo is large"},
    undo=_INVERSES,
    path={**_TEXT, "description": "with 412 for a transaction: the file of the first condition that failed"},
    version={**_WHOLE, "description": "the current version of that file; 0 if it is missing"},
    step={**_WHOLE, "description": "with 400 for a transaction: the index of the malformed step, from 0"},
    field={**_TEXT, "description": "the malformed field of that step"},
)


def _step_field(name: str, description: str, schema: Json) -> Json:
    actions = [action for action, fields in STEPS.items() if name in fields.required + fields.optional]
    return {name: {**schema, "description": f"for {', '.join(actions)}: {description}"}}


# One flat object gives simpler generated clients than a union of all kinds.
_STEP: Final = _object(
    {"do": {**_TEXT, "enum": [*STEPS]}, "path": _PATH},
    **_step_field("version", "the version that the file must have; 0: it must not exist", _WHOLE),
    **_step_field("text", "the content, which is stored as UTF-8", _TEXT),
    **_step_field("base64", "the content, instead of text", _TEXT),
    **_step_field("by", "the amount; by default 1", _AMOUNT),
    **_step_field("to", "the new path", _PATH),
    **_step_field("expires_in", "seconds; 0: never", _SECONDS),
) | {"additionalProperties": False}
_STEPS: Final[Json] = {
    "type": "array",
    "items": {"$ref": "#/components/schemas/Step"},
    "minItems": 1,
    "maxItems": TRANSACTION_COMMANDS_MAX,
}


def _headers(*names: str) -> Json:
    return {name: {"$ref": f"#/components/headers/{name}"} for name in names}


def _problem(description: str, *headers: str) -> Json:
    content = {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    return {"description": description, "headers": _headers(*headers), "content": content}


_PROBLEMS: Final[Json] = {
    "400": _problem("The request is malformed."),
    "401": _problem("The cluster has users, and this needs the credentials of one."),
    "403": _problem("The user has no permission, a page of another site is asking, or the Host header isn't allowed."),
    "404": _problem("There is no such file or version."),
    "408": _problem("The content stopped arriving."),
    "409": _problem("A version is current or protected, a rule or file is locked, or another file is in the way."),
    "410": _problem("That version, or the state at that instant, is no longer known."),
    "412": _problem("A condition isn't met.", "ETag"),
    "413": _problem("The file would become too large."),
    "415": _problem("The body has a Content-Encoding that this request can't store."),
    "416": _problem("The file is shorter.", "Content-Range"),
    "422": _problem("The Idempotency-Key was used for another request."),
    "503": _problem("Overloaded, or without a leader. Nothing was changed; try again.", "Retry-After"),
    "504": _problem("It isn't known whether the change was made. With an Idempotency-Key, repeat the request."),
    "507": _problem("A quota would be exceeded."),
}
_NO_USER: Final = _problem("There is no such user.")
_TOO_OFTEN: Final = _problem("The user has replaced their own secrets too often today.")
_LAST_ADMIN: Final = _problem("Nobody would be an admin of all files.")


def _operation(summary: str, responses: Json, *errors: str, parameters: tuple[str, ...] = (), **others: Any) -> Json:
    """Describe an operation, with the errors that all have in common."""
    codes = sorted({"400", "401", "403", "503", *errors})
    return {
        "summary": summary,
        "parameters": [{"$ref": f"#/components/parameters/{name}"} for name in parameters],
        "responses": {**responses, **{code: {"$ref": f"#/components/responses/{code}"} for code in codes}},
        **others,
    }


def _change(summary: str, responses: Json, *errors: str, parameters: tuple[str, ...] = (), **others: Any) -> Json:
    """Describe an operation that changes files. Any of them can meet a held lock."""
    return _operation(summary, responses, *errors, "409", "422", parameters=(*parameters, "Idempotency-Key"), **others)


def _ok(description: str, content: Json, *headers: str) -> Json:
    return {"description": description, "headers": _headers(*headers), "content": content}


def _empty(description: str, *headers: str) -> Json:
    """Describe a response without content."""
    return {"description": description} | ({"headers": _headers(*headers)} if headers else {})


def _json(schema: Json) -> Json:
    return {"application/json": {"schema": schema}}


def _list_of(name: str, schema: str, others: Json, **optional: Json) -> Json:
    items = {"type": "array", "items": {"$ref": f"#/components/schemas/{schema}"}}
    return _json(_object({name: items, **others}, **optional))


def _parameter(place: str, name: str, description: str, schema: Json, **others: Any) -> Json:
    return {"in": place, "name": name, "description": description, "schema": schema, **others}


_query: Final = partial(_parameter, "query")
_required: Final = partial(_query, required=True)
_header: Final = partial(_parameter, "header")
_HEADER_PARAMETERS: Final = (
    _header("Expires-In", "Seconds from now, not a Unix time; 0: never; `keep`: preserve the deadline.", _EXPIRY),
    _header(
        "Idempotency-Key",
        "A unique value, such as a UUID. For an hour, repeating the request changes nothing and gets the same result. "
        "A repetition must have the same method, path, query and body, and the same conditions, Expires-In, Overwrite, "
        "File-Mode, Keep-Attributes, Content-Encoding and path in Destination. A failed condition is reported only "
        "after the body.",
        {**_TEXT, "pattern": "^[!-~]([ -~]*[!-~])?$", "maxLength": KEY_LENGTH_MAX},
    ),
    _header("Keep-Attributes", "Keep all that don't describe the content.", {**_TEXT, "enum": ["true", "false"]}),
    _header("Content-Encoding", "How the body is compressed. Reads return this header.", _CODINGS),
    _header("File-Mode", "The attribute mode.", {**_TEXT, "pattern": f"^{MODE_PATTERN}$"}),
    _header(
        "Client-Name",
        "Who makes the change, for the history. Percent-encode what isn't ASCII.",
        {**_TEXT, "pattern": f"^[!-~]{{1,{USER_BYTES_MAX}}}$"},
    ),
    _header("If-Match", "Only if the file has one of these versions; `*`: any.", _TAGS),
    _header("If-None-Match", "Only if the file has none of these versions; `*`: if it doesn't exist.", _TAGS),
    _header("Range", "The part of the file to return.", _TEXT),
    _header("If-Range", "Ignore Range unless the file has this ETag or Last-Modified.", _TEXT),
    _header("If-Modified-Since", "Only if the file is newer than this date.", _TEXT),
    _header("If-Unmodified-Since", "Only if it isn't newer than this date.", _TEXT),
    _header(
        "Destination",
        "The new URL, which for a file must include its name. Whatever precedes the first `/files/` is ignored.",
        _TEXT,
        required=True,
    ),
    _header("Overwrite", "`F`: only if the destination doesn't exist.", {**_TEXT, "enum": ["T", "F"]}),
    _header("Last-Event-ID", "Overrides `after`. A version that the cluster hasn't reached gets 410.", _WHOLE),
)
_PARAMETERS: Final[Json] = {
    "name": _parameter(
        "path",
        "name",
        "The path of a file. `/` may be left as it is. An invalid byte such as `%FF` stays those three characters.",
        _PATH,
        required=True,
    ),
    "user": _parameter("path", "user", "A user's name. Percent-encode `/` too.", _USER_NAME, required=True),
    "if_user_exists": _header("If-Match", "`*`: only change an existing user.", _STAR),
    "if_user_is_new": _header("If-None-Match", "`*`: only create a new user.", _STAR),
    "version": _query("version", "Read the file as this change left it.", _WHOLE),
    "at": _query("at", "Show the state at this version, or date with a zone. That needs a retention rule.", _WHEN),
    "skip_unknown": _query("skip_unknown", "Leave out the files whose earlier state isn't known.", _BOOLEAN),
    "exclude": _query("exclude", "Patterns of `.gitignore` for files to leave alone, one per line.", _TEXT),
    "reverted_at": _required("at", "The version or date to go back to.", _WHEN),
    "reverted_version": _required("version", "An earlier version.", _WHOLE),
    "reverted_prefix": _required(
        "prefix",
        "A folder with its final `/`; empty for all files.",
        {**_FOLDER, "minLength": 0, "pattern": r"^([\s\S]*[/])?$"},
    ),
    "undone_prefix": _required(
        "prefix", "A file, or a folder with its final `/`; empty for all files.", {**_PATH, "minLength": 0}
    ),
    "since": _required("since", "The first change to take back: a version, a date, or an age like 2h.", _WHEN_OR_AGE),
    "until": _query("until", "The last change to take back; by default the latest.", _WHEN_OR_AGE),
    "by": _query("by", "Only the changes of this user, or on a cluster without users, of this client.", _USER_NAME),
    "only_deletes": _query("only_deletes", "Only deletions, not renames.", _BOOLEAN),
    "listed_since": _query(
        "since",
        "The first change: a version, a date, or an age like 2h. With this, `until` or `by`, the list has what "
        "POST /undo selects, so `prefix` is a file, or a folder with its final slash.",
        _WHEN_OR_AGE,
    ),
    "listed_until": _query("until", "The last change; by default the latest.", _WHEN_OR_AGE),
    "change_limit": _query("limit", "How many changes to return at most.", _WHOLE),
    "skip_changed": _query("skip_changed", "Leave the files alone that are in the way, and do the rest.", _BOOLEAN),
    "keys": _query("keys", "Leave the token valid.", _BOOLEAN),
    "allow_loss": _query("allow_loss", "Go ahead even if something would be lost for good.", _BOOLEAN),
    "undo_dry_run": _query("dry_run", "Change nothing, and return the `plan`.", _BOOLEAN),
    "purged_version": _required("version", "A kept version, or `all`.", {**_TEXT, "pattern": "^([0-9]{1,18}|all)$"}),
    "purged_prefix": _required("prefix", "A folder with its final `/`.", _FOLDER),
    "before": _query("before", "Only versions below this one, such as the last `next`.", _WHOLE),
    "page_limit": _query("limit", f"How many to return; by default and at most {LISTED_MAX}.", _WHOLE),
    "rule_prefix": _required(
        "prefix",
        f"The beginning of the paths; empty for all. A new rule's prefix {_EXPLICIT}.",
        {**_PATH, "minLength": 0},
    ),
    "lock": _query("lock", "Protect versions for `days`, even from admins. Excludes `versions`.", _BOOLEAN),
    "dry_run": _query("dry_run", "Only count the kept versions that would be removed.", _BOOLEAN),
    "days": _query(
        "days",
        "How long a version stays after it was replaced; 0 or missing: for ever.",
        {"type": "number", "format": "double", "minimum": 0, "maximum": DAYS_MAX},
    ),
    "versions": _query(
        "versions",
        "How many kept versions a file can have; 0 or missing: any number.",
        {**_WHOLE, "maximum": VERSIONS_MAX},
    ),
    "expires_in": _query("expires_in", "Seconds, as in Expires-In. If both are given, they must agree.", _SECONDS),
    "new_expiry": _required("expires_in", "Seconds from now; 0: never. Expires-In can have it instead.", _SECONDS),
    "append": _query("append", "Append the body. Send `true`, or no value.", _TEXT, allowEmptyValue=True),
    "incr": _query(
        "incr",
        "Add this to the integer in the file; a missing file counts as 0. An expiry applies only to a new file.",
        _AMOUNT,
    ),
    "delimiter": _query("delimiter", "List `folders` instead of the files in them.", {**_TEXT, "enum": ["/", ""]}),
    "format": _query(
        "format", "`zip` returns the files themselves, and takes only `prefix`.", {**_TEXT, "enum": ["json", "zip", ""]}
    ),
    "deleted_prefix": _required("prefix", f"The beginning of the paths. It {_EXPLICIT}.", _EXPLICIT_PREFIX),
    "prefix": _query("prefix", "Only files whose paths begin with this.", _TEXT),
    "after_name": _query("after", "Only files after this name, such as the last `next`.", _TEXT),
    "limit": _query("limit", "How many files and folders to return at most.", _WHOLE),
    "from": _query("from", "The first version.", _WHOLE),
    "to": _query("to", "The last version.", _WHOLE),
    "client": _query("client", "Only changes made by this client.", _TEXT),
    "after_version": _query("after", "The last version that you know; without it, begin now.", _WHOLE),
    "pause": _query(
        "pause", "How many seconds to wait after events; then only the last change of each file is sent.", _WHOLE
    ),
    "latest": _query(
        "latest",
        "With a pause: skip all but about this many of the changes that came during it. "
        "A `skipped` event has their `count`.",
        _WHOLE,
    ),
    "lock_expiry": _required("expires_in", "The length of the lease, in seconds.", {**_SECONDS, "minimum": 1}),
    "lock_wait": _query("wait", "How many seconds to queue; by default 0.", {**_SECONDS, "maximum": WAIT_SECONDS_MAX}),
    "lock_token": _required("token", "The token that acquireLock returned.", {**_WHOLE, "minimum": 1}),
    "change": _parameter("path", "version", "The version of the change.", _WHOLE, required=True),
    "key": _required("key", "The path.", _PATH),
    "link_expiry": _query(
        "expires_in",
        "Seconds until the link expires.",
        {**_WHOLE, "minimum": 1, "maximum": EXPIRES_SECONDS_MAX, "default": DEFAULT_LINK_SECONDS},
    ),
    "endpoint": _query("endpoint", "The URL at which the recipients reach the S3 port.", _TEXT),
    "preview": _query("preview", "Let a browser show the file in its viewer.", {**_TEXT, "enum": ["pdf"]}),
    "replaced_path": _required("path", "The path.", _PATH),
    "val": _required("val", "The content.", _TEXT),
    **{each["name"]: each for each in _HEADER_PARAMETERS},
}
_CONDITIONS: Final = ("If-Match", "If-None-Match", "If-Unmodified-Since")
_OF_FILES: Final = ("ETag", "Last-Modified", "Expires-In", "At-Version", "At-Date")
_BODY: Final[Json] = {"requestBody": {"content": {"application/octet-stream": _BINARY}}}
_WRITTEN: Final[Json] = {"200": _empty("Changed.", "ETag"), "201": _empty("Created.", "ETag")}


def _read(summary: str, whole: Json) -> Json:
    responses = {
        "200": whole,
        "206": _ok("A part of it.", _ANYTHING, "Content-Range", *_OF_FILES),
        "304": _empty("The client has this version already.", "ETag"),
    }
    parameters = ("version", "at", "preview", *_CONDITIONS, "If-Modified-Since", "Range", "If-Range")
    return _operation(summary, responses, "404", "410", "412", "416", parameters=parameters)


def _without_content(operation: Json) -> Json:
    """Describe a HEAD. A generated client would otherwise try to parse the empty body of an error."""
    responses = {}
    for code, declared in operation["responses"].items():
        response = _PROBLEMS.get(code, declared)
        responses[code] = _empty(response["description"], *response.get("headers", ()))
    return operation | {"responses": responses}


def _transfer(summary: str, *headers: str, switches: tuple[str, ...] = ()) -> Json:
    responses = {
        "201": _empty("The destination is new.", *headers),
        "204": _empty("The destination existed.", *headers),
    }
    parameters = ("Destination", "Overwrite", *switches, *_CONDITIONS, "Client-Name")
    return _change(summary, responses, "404", "409", "412", "504", "507", parameters=parameters)


def _probe(summary: str, content: Json, *errors: str) -> Json:
    no = {"description": "No. Users and private networks are told why.", "content": _PLAIN}
    refusals = {code: {"$ref": f"#/components/responses/{code}"} for code in (*errors, "403")}
    responses = {"200": _ok("Yes.", content), **refusals, "503": no}
    return {"summary": summary, "responses": responses}


_UNKNOWN: Final[Json] = {
    "type": "object",
    "description": "the paths of the files that were skipped, and the prefixes that may have more of them",
    "properties": {key: {"type": "array", "items": _TEXT} for key in ("files", "prefixes")},
}
_LIST: Final = _list_of(
    "files",
    "FileEntry",
    {
        "next": {"type": ["string", "null"], "description": "the name of the last entry if there are more"},
        "version": {**_WHOLE, "description": "a watch after the first page's version misses no change"},
    },
    folders={"type": "array", "items": _TEXT, "description": "their paths, if there is a delimiter"},
    unknown=_UNKNOWN,
    at={**_INSTANT, "description": "the instant that `at` has chosen; pass its version for further pages"},
)
_VERSIONS: Final = _list_of(
    "versions", "Version", {"next": {**_NULLABLE_WHOLE, "description": "the `before` of the next page"}}
)
_DELETED: Final = _list_of(
    "files", "Version", {"next": {"type": ["string", "null"], "description": "the `after` of the next page"}}
)
_RULES: Final = _list_of(
    "rules", "Rule", {"is_admin": {**_BOOLEAN, "description": "whether you may change rules with this prefix"}}
)
_REMOVALS: Final = _object({"removed_versions": _WHOLE, "removed_bytes": _WHOLE})
_CHANGES: Final = _list_of(
    "changes",
    "Change",
    {},
    next={**_WHOLE, "description": "if `limit` has cut the list short: the `from` of the next page"},
    known_since={**_INSTANT, "description": "if earlier changes may be missing: from when on the list is complete"},
    truncated_at={**_WHOLE, "description": "the version of `known_since`"},
)
_LEFT_OUT: Final[Json] = {
    "expired": {**_WHOLE, "description": "how many files aren't restored because they have expired"},
    "blocked": {**_WHOLE, "description": "how many files aren't restored because a lock is in the way"},
}
_NOTES: Final[Json] = {
    "without_expiry": {**_WHOLE, "description": "how many files are back without an expiry that they may have had"},
    "expiring": {**_WHOLE, "description": "how many files will expire, although they may have been permanent"},
}
_REVERTED: Final = _object(
    {
        "at": {**_INSTANT, "description": "the instant that was chosen"},
        "before": {**_INSTANT, "description": "the last change before the revert"},
        "changed": {**_WHOLE, "description": "how many files were written or deleted"},
    },
    undo=_INVERSES,
    undo_at={"type": "string", "description": "to revert to `before`, use this date, because a touch followed it"},
    warning={"type": "string", "description": "says that `at` lies inside a transaction, and so stands for its end"},
    **_LEFT_OUT,
    detail={"type": "string", "description": "names the first file that is blocked or isn't deleted, and says why"},
    **_NOTES,
    unknown=_UNKNOWN,
)
_UNDONE: Final = _object(
    {
        "undone": {**_WHOLE, "description": "how many files were written or deleted"},
        "skipped": {**_TEXTS, "description": "the paths of the files that were in the way"},
        "undo": _INVERSES,
    },
    **_LEFT_OUT,
    **_NOTES,
    unknown=_UNKNOWN,
    postponed={**_WHOLE, "description": "how many `skipped` files the next request with `skip_unknown` continues with"},
    plan=_object(
        {
            "brought_back": {**_TEXTS, "description": "the deleted files that a dry run would bring back"},
            "replaced": {**_TEXTS, "description": "the files that would return to an earlier version"},
            "deleted": {**_TEXTS, "description": "the created files that would be deleted"},
            "not_kept": {**_TEXTS, "description": "the replaced and deleted files that no retention rule keeps"},
            "beyond_net": {**_TEXTS, "description": "those of `not_kept` whose content the safety net won't keep"},
            "postponed": {**_TEXTS, "description": "the `skipped` files that would need a further request"},
            "reasons": {
                "type": "object",
                "additionalProperties": {"type": "string"},
                "description": "for people: why each of the other `skipped` files is in the way, by its path",
            },
            "would_lose": {**_TEXTS, "description": "the files whose content the history may lose; see `allow_loss`"},
        }
    ),
)
_PURGED: Final[Json] = {"204": _empty("Removed for good.", "Version-Count")}
_OPERATIONS: Final[Json] = {
    "GET /files listFiles": _operation(
        "List files by path, or download them",
        {"200": _ok("The files.", {**_LIST, "application/zip": _BINARY})},
        *("404", "410"),
        parameters=("prefix", "after_name", "limit", "delimiter", "format", "at", "skip_unknown"),
    ),
    "DELETE /files deleteFiles": _change(
        "Delete all files with a prefix",
        {"204": _empty("Deleted.", "File-Count")},
        "504",
        parameters=("deleted_prefix", "Client-Name"),
    ),
    "GET /files/{name} readFile": _read("Read a file", _ok("The content.", _ANYTHING, *_OF_FILES)),
    "HEAD /files/{name} statFile": _without_content(_read("Look at a file", _empty("It exists.", *_OF_FILES))),
    "PUT /files/{name} writeFile": _change(
        "Create or replace a file",
        _WRITTEN,
        *("408", "412", "413", "415", "504", "507"),
        parameters=(
            *_CONDITIONS,
            "expires_in",
            "Expires-In",
            "Content-Encoding",
            "Keep-Attributes",
            "File-Mode",
            "Client-Name",
        ),
        **_BODY,
    ),
    "POST /files/{name} appendOrIncrement": _change(
        "Append to a file or increment a counter, creating it if necessary",
        {
            **_WRITTEN,
            "200": _ok("Changed. After `incr`, the body is the new number.", _PLAIN, "ETag"),
            "409": _problem("The file has a `Content-Encoding`, and the append would corrupt it."),
        },
        *("408", "412", "413", "415", "504", "507"),
        parameters=("append", "incr", *_CONDITIONS, "expires_in", "Expires-In", "Client-Name"),
        **_BODY,
    ),
    "PATCH /files/{name} touchFile": _change(
        "Change when a file expires",
        {"200": _empty("Changed. The version stays the same.", "ETag")},
        *("404", "412", "504"),
        parameters=("new_expiry", *_CONDITIONS),
    ),
    "DELETE /files/{name} deleteFile": _change(
        "Delete a file",
        {"204": _empty("Deleted.")},
        *("404", "412", "504"),
        parameters=(*_CONDITIONS, "Client-Name"),
    ),
    "MOVE /files/{name} moveFile": _transfer(
        "Rename a file, or a folder if the path ends in /", "ETag", "File-Count", switches=("allow_loss",)
    ),
    "COPY /files/{name} copyFile": _transfer("Copy a file", "ETag"),
    "POST /transaction runTransaction": _change(
        "Apply all steps at one instant, or none",
        {"200": _ok("Applied. The changes have consecutive versions up to this.", _json(_object({"version": _WHOLE})))},
        *("408", "409", "412", "413", "415", "504", "507"),
        parameters=("Client-Name",),
        requestBody={"required": True, "content": _json({"$ref": "#/components/schemas/Transaction"})},
    ),
    "POST /locks/{name} acquireLock": _change(
        "Acquire a lock, in order of arrival",
        {
            "201": _ok(
                "Acquired. A check step with this version fences a transaction.", _json(_object({"token": _WHOLE}))
            ),
            "409": _problem("The lock is still held, or others are ahead in its queue."),
        },
        *("408", "413", "415", "504", "507"),
        parameters=("lock_expiry", "lock_wait", "Client-Name"),
        # The optional body isn't declared, because Go's generated client fails unless it gets one.
    ),
    "PATCH /locks/{name} renewLock": _change(
        "Renew the lease of a lock",
        {"204": _empty("Renewed."), "409": _problem("The lock is lost.")},
        "504",
        parameters=("lock_token", "lock_expiry"),
    ),
    "DELETE /locks/{name} releaseLock": _change(
        "Release a lock",
        {"204": _empty("Released."), "409": _problem("The lock was lost before, and nothing was changed.")},
        "504",
        parameters=("lock_token", "Client-Name"),
    ),
    "DELETE /versions purgeFolder": _change(
        "Remove all kept versions in a folder, in steps", _PURGED, "409", "504", parameters=("purged_prefix",)
    ),
    "GET /versions/{name} listVersions": _operation(
        "List the versions of a file that can be read, and its deletions, newest first",
        {"200": _ok("The versions, if any.", _VERSIONS)},
        parameters=("before", "page_limit"),
    ),
    "DELETE /versions/{name} purgeFile": _change(
        "Remove kept versions of a file", _PURGED, "404", "409", "504", parameters=("purged_version",)
    ),
    "GET /deleted listDeleted": _operation(
        "List the deleted files that have a kept version, by path",
        {"200": _ok("The newest kept version of each.", _DELETED)},
        parameters=("prefix", "after_name", "page_limit"),
    ),
    "POST /revert revertFolder": _change(
        "Make a folder what it was at an instant, discarding everybody's later changes",
        {"200": _ok("Reverted.", _json(_REVERTED))},
        *("404", "409", "410", "504"),
        parameters=("reverted_prefix", "reverted_at", "skip_unknown", "exclude", "allow_loss", "Client-Name"),
    ),
    "POST /revert/{name} revertFile": _change(
        "Give a file the content and attributes of an earlier version",
        {"204": _empty("Reverted.", "ETag", "Expires-In")},
        *("404", "409", "412", "504"),
        parameters=("reverted_version", "allow_loss", *_CONDITIONS, "Client-Name"),
    ),
    "POST /undo undoChanges": _change(
        f"Take back the changes of a period to at most {FILES_MAX:,} files, and keep all others",
        {"200": _ok("Undone.", _json(_UNDONE))},
        *("409", "410", "504", "507"),
        parameters=(
            *("undone_prefix", "since", "until", "by", "only_deletes"),
            *("skip_changed", "skip_unknown", "undo_dry_run", "allow_loss", "Client-Name"),
        ),
    ),
    "POST /share/{name} shareFile": _operation(
        "Make a link to a file that works without signing in",
        {"200": _ok("A presigned URL of the S3 port.", _json(_LINK))},
        *("404", "504"),
        parameters=("link_expiry", "endpoint"),
    ),
    "GET /rules listRules": _operation(
        "List the rules that keep versions of any file with a prefix",
        {"200": _ok("The rules, by prefix.", _RULES)},
        parameters=("prefix",),
    ),
    "PUT /rules setRule": _operation(
        "Add or replace a rule",
        {"200": _ok("The result of a dry run.", _json(_REMOVALS)), "204": _empty("Set.")},
        *("409", "504"),
        parameters=("rule_prefix", "days", "versions", "lock", "dry_run", "allow_loss"),
    ),
    "DELETE /rules endRule": _operation(
        "End a rule; its versions stay", {"204": _empty("Ended.")}, "404", "409", "504", parameters=("rule_prefix",)
    ),
    "GET /users listUsers": _operation(
        "List the users that you may manage, and yourself",
        {"200": _ok("The users, by name.", _list_of("users", "User", {}))},
    ),
    "PUT /users/{user} setUser": _operation(
        "Create a user, or replace its permissions or its expiry",
        {
            "200": _ok(
                "Replaced, including any for backups. Secrets and the rate limit stay.", _json(_object(_WARNINGS))
            ),
            "201": _ok("Created. The token can't be shown again.", _json(_object(_WARNINGS, token=_TEXT))),
            "409": _LAST_ADMIN,
        },
        *("408", "412", "413", "415", "504"),
        parameters=("if_user_exists", "if_user_is_new"),
        requestBody={"required": True, "content": _json({"$ref": "#/components/schemas/Permissions"})},
    ),
    "DELETE /users/{user} removeUser": _operation(
        "Remove a user", {"204": _empty("Removed."), "404": _NO_USER, "409": _LAST_ADMIN}, "504"
    ),
    "POST /users/{user}/key newKey": _operation(
        "Replace a user's S3 key",
        {"200": _ok("The key, which can't be shown again.", _json(_S3_SETTINGS)), "404": _NO_USER, "429": _TOO_OFTEN},
        "504",
    ),
    "POST /users/{user}/token newToken": _operation(
        "Replace a user's token",
        {
            "200": _ok("The token, which can't be shown again.", _json(_object({"token": _TEXT}))),
            "404": _NO_USER,
            "429": _TOO_OFTEN,
        },
        "504",
    ),
    "POST /users/{user}/revoke revokeSecrets": _operation(
        "Revoke a user's token, S3 key, share links, overlapping secrets and join tokens",
        {"204": _empty("Revoked. The permissions stay. Your own token needs `allow_loss`."), "404": _NO_USER},
        "504",
        parameters=("keys", "allow_loss"),
        requestBody={"required": False, "content": _json(_object({}, keys=_BOOLEAN))},
    ),
    "GET /log listChanges": _operation(
        "List changes from the history and from kept versions, oldest first",
        {"200": _ok("The changes.", _CHANGES)},
        "410",
        parameters=("from", "to", "prefix", "client", "listed_since", "listed_until", "by", "change_limit"),
    ),
    "GET /log/{version} readChange": _operation(
        "Read what a change wrote", {"200": _ok("The content.", _ANYTHING, "ETag")}, "404", "410"
    ),
    "GET /replaced findReplaced": _operation(
        "Find the version of a file that the history keeps only because a change has replaced it",
        {"200": _ok("Its version, or null.", _json({"type": "object"}))},
        parameters=("replaced_path",),
    ),
    "GET /watch watchChanges": _operation(
        "Receive changes as they are made",
        {
            "200": _ok(
                "Events; the data is a Change, with expires_in and without renames.",
                {"text/event-stream": {"schema": _TEXT}},
            )
        },
        "410",
        parameters=("prefix", "after_version", "pause", "latest", "Last-Event-ID"),
    ),
    "GET /set setValue": _change(
        "Write a file", {"200": _ok("Done.", _PLAIN)}, "504", "507", parameters=("key", "val", "Expires-In")
    ),
    "GET /get getValue": _operation("Read a file", {"200": _ok("Its content.", _PLAIN)}, "404", parameters=("key",)),
    "GET /delete deleteValue": _change(
        "Delete a file", {"200": _ok("Done.", _PLAIN)}, "404", "504", parameters=("key",)
    ),
    "GET /livez getLiveness": _probe("Whether the server works", _PLAIN),
    "GET /readyz getReadiness": _probe("Whether the server can serve clients", _PLAIN),
    "GET /health getHealth": _probe("The same as /readyz, and a line for each of the server's problems", _PLAIN),
    "GET /status getStatus": _probe("The state of the server and its cluster", _json({"type": "object"}), "401"),
    "GET /cluster getCluster": {
        "summary": "The state of all servers, as far as this one can reach them",
        "responses": {
            "200": _ok("The servers.", _list_of("servers", "Server", _CLUSTER)),
            **{code: {"$ref": f"#/components/responses/{code}"} for code in ("401", "403", "503")},
        },
    },
    "GET /metrics getMetrics": _probe("Measurements for Prometheus", _PLAIN, "401"),
}
"""By method, path and ``operationId``. Generated clients name their methods after the ids, so never change one."""
_DETAILS: Final = {
    "listFiles": (
        "A watch after the first page's `version` may repeat changes that the pages show. If the state at `at` isn't "
        "completely known, the 410 names the files in `unknown`. An archive is uncompressed, shows one instant, keeps "
        "dates and modes, and omits locks. Its paths begin after the prefix's last `/`. So that none leads out of the "
        "directory, `..` becomes `%2E%2E`, a backslash `%5C`, and an empty component `%2F`. A server sends only a few "
        "archives at a time."
    ),
    "deleteFiles": (
        f"This is atomic, and limited to {BY_PREFIX_FILES_MAX:,} files. If the prefix ends in part of an escape, such "
        f"as `100%`, the limit is {TRANSACTION_COMMANDS_MAX:,}, and files that are created concurrently may survive."
    ),
    "readFile": (
        "A kept version has its own Content-Type and Last-Modified. The server detects text and images in files "
        "without a type. A compressing proxy may make the ETag weak, or add a suffix such as `-gzip`. Such an ETag "
        "still stands for its version, but in If-Range it yields the whole file, since the client's offset counts "
        "compressed bytes."
    ),
    "writeFile": (
        "Send the file itself, not a multipart form. Its Content-Type is stored, unless that is a form's or "
        "`application/octet-stream`. Content-MD5, Digest, Content-Digest and Repr-Digest are verified, with `sha-256`, "
        "`sha-512`, `sha` or `md5`. Without an expiry, the file becomes permanent, as does a new file with `keep`."
    ),
    "appendOrIncrement": (
        "Send either `append` with a body, or `incr` without one. Without an expiry, both preserve the deadline. "
        "`incr` returns 200 even for a new file, and 400 for content that isn't a number or for an overflow. A "
        "conditional increment reads the counter first, so it is slower, and can get 503 under heavy contention."
    ),
    "deleteFile": "A conditional request returns the file's mode in File-Mode.",
    "moveFile": (
        "Conditions apply to the source, which must then be a file. A folder is merged into an existing one, where it "
        "replaces the files of the same name. 409 means that a SQLite database would be separated from its journal. "
        "Taking a folder out of a locked rule or Object Lock needs `allow_loss`."
    ),
    "copyFile": "Conditions apply to the source. The copy never expires. 409 is as for MOVE.",
    "runTransaction": (
        "Each step sees the effects of earlier ones, and paths aren't percent-encoded. `check` needs `version`, "
        "`touch` needs `expires_in`, `rename` and `copy` need `to`, which they create or replace, and `write`, "
        "`create` and `append` need `text` or `base64`. Only those last three take `keep` as `expires_in`. Without "
        "`expires_in`, `write` makes the file permanent, and `append` preserves its deadline. `incr` sets an expiry "
        "only for a new file. `create` fails if the file exists. `check` and `touch` create no new version, and "
        "`rename` creates two. Unknown fields and null are errors."
    ),
    "acquireLock": (
        "Client-Name, or a body of up to 64 KiB, says who holds the lock. After waiting, renew it to know when its "
        "lease ends. A permanent file at this path causes 400. Waiting requests count towards "
        "`connections_per_address`. They get 503 or 504 if their server stops, or within about 20 seconds if it loses "
        "the majority."
    ),
    "revertFolder": (
        "409 means that a file and a folder would get one name, that a mount has locked a file that would change, "
        "or that a SQLite database would be separated from its journal. "
        "After 410, `unknown` names the files whose state isn't known. After 504, some files may be done. `exclude` is "
        "limited to 32 lines of 256 bytes, and a server runs four reverts or undos at a time. A revert that needs "
        "several transactions, or reports kilobytes of unknown paths, refuses an Idempotency-Key."
    ),
    "undoChanges": (
        "Each file returns to its state just before its first change in the period, and a transaction counts as a "
        "whole. 409 with `paths` means that those files were changed again, or moved from a place outside the undo; "
        "without `paths`, a mount has locked a file, or a SQLite database would be separated from its journal. "
        "After 410, `unknown` names the files, and nothing was changed. "
        "After 504, some files may be done, so repeat the request, with a version or a date as `since`. A server runs "
        "four undos at a time."
    ),
    "setUser": (
        "An omitted list is empty, and the first user must be an admin of all files. The requests for users need the "
        "same permissions as `quintet-fs users`, and leave the same lines in the audit log. A secret is never logged "
        "or cached. If the response with a secret is lost, issue another secret."
    ),
    "listChanges": "A change is recorded under its user, or else its Client-Name, or else the client's address.",
    "watchChanges": (
        "List the files again after a `skipped` event. A request with `Accept: text/event-stream` gets an empty stream "
        "instead of 503 or 504, so that browsers keep trying."
    ),
    "setValue": (
        "This ignores the web page's sign-in, because a link in a stored file could lead here, and refuses a browser's "
        "prefetch requests."
    ),
    "deleteValue": "Like `/set`, this ignores the web page's sign-in, and refuses prefetch requests.",
}
"""The description of each ``operationId`` whose parameters and responses don't say everything."""
_PLACEHOLDERS: Final = {"{name}": "name", "{version}": "change", "{user}": "user"}
"""The key in `_PARAMETERS` for each placeholder in a path."""


def _paths() -> Json:
    """Group the operations by their paths."""
    paths: Json = {}
    for key, description in _OPERATIONS.items():
        method, path, operation_id = key.split()
        operation = {"operationId": operation_id, **description}
        if operation_id in _DETAILS:
            operation["description"] = _DETAILS[operation_id]
        item = paths.setdefault(path, {})
        if parameter := next(filter(None, map(_PLACEHOLDERS.get, path.split("/"))), None):
            # Generators would put a parameter of the whole path after the operation's own arguments.
            operation["parameters"] = [{"$ref": f"#/components/parameters/{parameter}"}, *operation["parameters"]]
        if method in ("MOVE", "COPY"):
            # OpenAPI 3.1 has no place for other methods. This extension is what 3.2 calls additionalOperations.
            item.setdefault("x-additionalOperations", {})[method] = operation
        else:
            item[method.lower()] = operation
    return paths


DESCRIPTION: Final[Json] = {
    "openapi": "3.1.0",
    "info": {
        "title": "Quintet",
        "version": __version__,
        "description": "Versioned files on a replicated file server. Every server of a cluster gives the same answers.",
    },
    "paths": _paths(),
    "security": [{}, {"basic": []}, {"bearer": []}],
    "components": {
        "securitySchemes": {
            "basic": {"type": "http", "scheme": "basic", "description": "User and token."},
            "bearer": {"type": "http", "scheme": "bearer", "description": "The user, a dot, and the token."},
        },
        "schemas": {
            "FileEntry": _FILE,
            "Version": _VERSION,
            "Rule": _RULE,
            "User": _USER,
            "Permissions": {
                "type": "object",
                "properties": {**_GRANTS, "expires": _EXPIRES},
                "minProperties": 1,
                "additionalProperties": False,
            },
            "Change": _CHANGE,
            "Server": _SERVER,
            "Period": _object({"prefix": _TEXT, "since": _TEXT, "until": _TEXT}, by=_TEXT),
            "Problem": _PROBLEM,
            "Step": _STEP,
            "Transaction": _object({"steps": _STEPS}) | {"additionalProperties": False},
        },
        "parameters": _PARAMETERS,
        "responses": _PROBLEMS,
        "headers": {
            "ETag": {"description": "The version, in quotation marks.", "schema": {"type": "string"}},
            "Last-Modified": {"description": "When the content was last changed.", "schema": _TEXT},
            "File-Count": {"description": "How many files were moved or deleted.", "schema": _WHOLE},
            "Version-Count": {"description": "How many versions and deletions were removed.", "schema": _WHOLE},
            "At-Version": {"description": "The version that `at` has chosen.", "schema": _WHOLE},
            "At-Date": {"description": "The date of the last change up to that version.", "schema": _DATE},
            "Expires-In": {"description": "Seconds until the file expires.", "schema": _SECONDS},
            "Content-Range": {"description": "Which part it is, and the size of the file.", "schema": _TEXT},
            "Retry-After": {"description": "Seconds.", "schema": _WHOLE},
        },
    },
}
