"""The JSON of an event, as MinIO posts it. This module does no I/O."""

from __future__ import annotations

import json
from typing import Final, NamedTuple
from urllib.parse import quote_plus

from fileserver.gateway.s3.api import metadata
from fileserver.model.files import EPOCH, MICROSECOND, File
from fileserver.model.names import path_of, text_of
from fileserver.webhooks.backlog import CREATED, REMOVED, Event

_EVENT_NAMES: Final = {CREATED: "s3:ObjectCreated:Put", REMOVED: "s3:ObjectRemoved:Delete"}
_RESPONSE_ELEMENTS: Final = ("x-amz-id-2", "x-amz-request-id", "x-minio-deployment-id", "x-minio-origin-endpoint")


class Description(NamedTuple):
    """What the cluster still knows about the version of an event."""

    date_us: int
    file: File | None = None
    version_id: str = ""
    author: str = ""


def payload(event: Event, description: Description) -> bytes:
    """Return the body of a POST. Fields that mean nothing here are empty, since typed receivers require them."""
    path = text_of(path_of(event.name))
    bucket, _, key = path.partition("/")
    name = _EVENT_NAMES[event.kind]
    author = {"principalId": event.author or description.author}
    date = EPOCH + description.date_us * MICROSECOND
    record = {
        "eventVersion": "2.0",
        "eventSource": "minio:s3",
        "awsRegion": "",
        "eventTime": date.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "eventName": name,
        "userIdentity": author,
        "requestParameters": author | {"region": "", "sourceIPAddress": ""},
        "responseElements": dict.fromkeys(_RESPONSE_ELEMENTS, ""),
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": "Config",
            "bucket": {"name": bucket, "ownerIdentity": author, "arn": f"arn:aws:s3:::{bucket}"},
            "object": _object(key, event, description),
        },
        "source": {"host": "", "port": "", "userAgent": ""},
    }
    return json.dumps({"EventName": name, "Key": path, "Records": [record]}, separators=(",", ":")).encode()


def _object(key: str, event: Event, description: Description) -> dict[str, object]:
    fields: dict[str, object] = {"key": quote_plus(key)}
    if file := description.file:
        headers = _stored_headers(file)
        etag = metadata.etag_of(file).strip('"')
        fields |= {"size": file.size, "eTag": etag, "contentType": headers["content-type"], "userMetadata": headers}
    elif event.size_bytes is not None:
        fields["size"] = event.size_bytes
    if description.version_id:
        fields["versionId"] = description.version_id
    fields["sequencer"] = f"{event.version:016X}"
    return fields


def _stored_headers(file: File) -> dict[str, str]:
    """Return what HeadObject would, in MinIO's spelling: ``content-type``, but ``X-Amz-Meta-Owner``."""
    headers = {}
    for name, value in metadata.headers_for(file.attributes).items():
        text = value.encode("latin-1").decode()
        if name.lower() in metadata.CONTENT_HEADERS:
            headers[name.lower()] = text
        elif name.startswith("x-amz-meta-"):
            headers["-".join(word.capitalize() for word in name.split("-"))] = text
    return headers
