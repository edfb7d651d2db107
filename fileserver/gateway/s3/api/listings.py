"""ListObjects and ListObjectsV2. Each page shows the bucket at one instant."""

from __future__ import annotations

import re
import sys
from base64 import b64decode, urlsafe_b64encode
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Final, Generic, TypeVar
from urllib.parse import urlencode

import attrs

from fileserver.client.errors import DeniedError
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import tags, xml
from fileserver.gateway.s3.api.call import OWNER, S3Call, invalid_argument, number, xml_response
from fileserver.gateway.s3.api.metadata import (
    CONTENT_HEADERS,
    checksum_type,
    checksums_of,
    etag_of,
    headers_for,
    tags_of,
    xml_date,
)
from fileserver.model.files import PATH_BYTES_MAX, File, Name
from fileserver.model.names import name_of, path_of, stem_of, text_of
from fileserver.model.queries import ListFiles

_KEYS_MAX: Final = 1000
_EXTRA_FILES: Final = 2000
"""How many more files to read for a delimiter other than a slash. If that isn't enough, the page is short."""
_SURROGATES: Final = range(0xD800, 0xE000)
_is_listed_metadata: Final = re.compile(r"x-amz-meta-[-.\w]*", re.ASCII).fullmatch
"""A header's name can also have characters such as ``$``, which no element's name can."""


T = TypeVar("T")


@attrs.define(slots=True)
class KeyPage(Generic[T]):
    """Up to ``count`` entries and common prefixes that follow a marker. The keys are paths without ``folder``."""

    folder: str
    prefix: str
    delimiter: str
    count: int
    last: str
    """The marker: at first for this page, and after `fill` for the next."""
    entries: list[tuple[str, T]] = attrs.field(factory=list)
    prefixes: list[str] = attrs.field(factory=list)
    is_truncated: bool = False
    has_seen_files: bool = False
    was_allowed: bool = False
    """Whether the server has permitted the listing. False if the page is empty without having asked it."""

    @property
    def limit(self) -> int:
        """How many entries to read. That includes the marker itself, and one entry too many."""
        return self.count + 2 + (0 if self.delimiter in ("", "/") else _EXTRA_FILES)

    @property
    def stem(self) -> Name:
        """The prefix of names to ask the server for."""
        return name_of(stem_of((self.folder + self.prefix).encode()))

    def first_key(self) -> str | None:
        """Return the key at which to begin reading; None if the page can't have any, and needs no request."""
        if len((self.folder + self.prefix).encode()) > PATH_BYTES_MAX:
            return None
        group = common_prefix(self.last, self.prefix, self.delimiter)
        return max(self.prefix, self.last) if group is None else after_all(group)

    def fill(self, found: Sequence[tuple[Name, T]], *, keys_repeat: bool = False) -> None:
        """Take what the server has listed. ``keys_repeat`` is for versions, of which a key can have several."""
        self.has_seen_files = bool(found)
        self.was_allowed = True
        folder_length = len(self.folder)
        for name, entry in found:
            key = text_of(path_of(name))[folder_length:]
            if not key.startswith(self.prefix):
                return
            group = common_prefix(key, self.prefix, self.delimiter) if self.delimiter else None
            is_further_version = keys_repeat and group is None and key == self.last
            if (group or key) <= self.last and not is_further_version:
                continue
            if len(self.entries) + len(self.prefixes) == self.count:
                self.is_truncated = self.count > 0
                return
            self.last = group or key
            if group is None:
                self.entries.append((key, entry))
            else:
                self.prefixes.append(group)
        self.is_truncated = len(found) == self.limit


async def list_page(call: S3Call, folder: str, prefix: str, delimiter: str, after: str, count: int) -> KeyPage[File]:
    """Return a page of objects."""
    page: KeyPage[File] = KeyPage(folder, prefix, delimiter, count, after)
    if (start := page.first_key()) is not None:
        query = ListFiles(
            page.stem, start_name(folder + start), page.limit, with_details=True, with_folders=delimiter == "/"
        )
        await call.wait_to_list(query)
        page.fill(await call.files(query))
    return page


def start_name(path: str) -> Name:
    """Return the name at which to start a listing, without what follows the longest path: that might not fit."""
    return name_of(path.encode()[: PATH_BYTES_MAX + 4].decode(errors="ignore").encode())


def common_prefix(key: str, prefix: str, delimiter: str) -> str | None:
    """Return the common prefix that stands for a key; None if it is listed by itself."""
    if not delimiter or not key.startswith(prefix):
        return None
    at = key.find(delimiter, len(prefix))
    return None if at < 0 else key[: at + len(delimiter)]


def after_all(prefix: str) -> str | None:
    """Return the first key after all that have a prefix; None if there is none."""
    prefix = prefix.rstrip(chr(sys.maxunicode))
    if not prefix:
        return None
    following = ord(prefix[-1]) + 1
    return prefix[:-1] + chr(_SURROGATES.stop if following in _SURROGATES else following)


def token_for(key: str) -> str:
    """Return the continuation token for what follows a key. It works on every server."""
    return urlsafe_b64encode(key.encode()).decode()


def key_in_token(token: str) -> str:
    """Return the key in a continuation token. Raises S3Error."""
    try:
        return b64decode(token, b"-_", validate=True).decode()
    except ValueError:
        raise invalid_argument("continuation-token", token, "The continuation token provided is incorrect") from None


def url_encoding(call: S3Call) -> str | None:
    """Return ``url`` if the keys in a listing have to be percent-encoded, or else None. Raises S3Error."""
    encoding = call.query.get("encoding-type")
    if encoding is not None and encoding != "url":
        raise invalid_argument("encoding-type", encoding, "Invalid Encoding Method specified in Request")
    return encoding


class Listing:
    """What the three kinds of listing have in common."""

    def __init__(self, call: S3Call) -> None:
        self._call: Final = call
        self.prefix: Final = call.query.get("prefix", "")
        self.delimiter: Final = call.query.get("delimiter", "")
        self._max_keys: Final = number("max-keys", call.query.get("max-keys", str(_KEYS_MAX)))
        self.count: Final = min(self._max_keys, _KEYS_MAX)
        self._encoding: Final = url_encoding(call)
        self._keys_with_metadata: Final[set[str]] = set()
        self._keys_with_tags: Final[set[str]] = set()

    async def choose_metadata(self, page: KeyPage[T], get_action: str) -> None:
        """Decide which objects of a page get MinIO's further elements. Those need the right to get them."""
        call = self._call
        if call.query.get("metadata") != "true":
            return
        for key, _ in page.entries:
            path = f"{call.target.bucket}/{key}"
            if call.sender.may(get_action, path):
                self._keys_with_metadata.add(key)
            if call.sender.may(f"{get_action}Tagging", path):
                self._keys_with_tags.add(key)
            await call.sender.yield_to_others()

    def describe(self, key: str, file: File) -> str:
        """Return the elements that describe an object."""
        description = _description(file)
        if key in self._keys_with_metadata:
            description += _metadata_of(file)
        if key in self._keys_with_tags:
            tag_text = urlencode(tags.parse(tags_of(file.attributes)))
            description += xml.field("UserTags", tag_text or None)
        return description

    async def page(self, after: str) -> KeyPage[File]:
        """Return the objects and common prefixes after a key. Raises NoSuchBucket."""
        call = self._call
        count = self.count
        page = await list_page(call, f"{call.target.bucket}/", self.prefix, self.delimiter, after, count)
        if not page.has_seen_files:
            try:
                await call.require_bucket(call.target)
            except DeniedError:
                if not page.was_allowed:  # Otherwise the policy allows listing only a part of the bucket.
                    raise
        await self.choose_metadata(page, "GetObject")
        return page

    def key_field(self, name: str, key: str | None) -> str:
        """Return an element with a key, in the encoding that was asked for."""
        return xml.key_field(name, key, self._encoding)

    def contents(self, page: KeyPage[File], *, with_owner: bool) -> Iterable[str]:
        """Return the elements for the objects of a page."""
        owner = xml.element("Owner", OWNER) if with_owner else ""
        return (
            xml.element("Contents", self.key_field("Key", key), self.describe(key, it), owner)
            for key, it in page.entries
        )

    def response(self, root: str, page: KeyPage[T], entries: Iterable[str], *fields: str) -> Response:
        """Return the document, with ``fields`` at its top."""
        return xml_response(
            root,
            xml.field("Name", self._call.target.bucket),
            self.key_field("Prefix", self.prefix),
            *fields,
            xml.field("MaxKeys", self._max_keys),
            self.key_field("Delimiter", self.delimiter or None),
            xml.fields(EncodingType=self._encoding, IsTruncated=page.is_truncated),
            *entries,
            *(xml.element("CommonPrefixes", self.key_field("Prefix", each)) for each in page.prefixes),
        )


def _description(file: File) -> str:
    """Return the elements that describe an object in a listing."""
    etag = etag_of(file).replace('"', "&quot;")  # An ETag has no other special characters.
    checksums = checksums_of(file.attributes)
    checksum_fields = _checksum_fields(checksum_type(checksums), *checksums) if checksums else ""
    return (
        f"<LastModified>{xml_date(file.modified_us)}</LastModified><ETag>{etag}</ETag>{checksum_fields}"
        f"<Size>{file.size}</Size><StorageClass>STANDARD</StorageClass>"
    )


@cache
def _checksum_fields(kind: str, *algorithms: str) -> str:
    named = "".join(xml.field("ChecksumAlgorithm", each.upper()) for each in algorithms)
    return named + xml.field("ChecksumType", kind)


def _metadata_of(file: File) -> str:
    """Return MinIO's element, with its spelling of names. The server has removed the attributes that are private."""
    stored = dict(file.attributes)
    fields = []
    for name, value in headers_for(file.attributes).items():
        if _is_listed_metadata(name):
            capitalized = "-".join(word.capitalize() for word in name.split("-"))
            fields.append(xml.field(capitalized, value.encode("latin-1").decode()))
    fields += [xml.field(name, stored.get(name)) for name in CONTENT_HEADERS]
    return xml.element("UserMetadata", *fields)


async def list_objects(call: S3Call) -> Response:
    """Answer ListObjects or ListObjectsV2."""
    list_type = call.query.get("list-type", "1")
    if list_type == "2":
        return await _list_objects_v2(call)
    if list_type != "1":
        raise invalid_argument("list-type", list_type, "list-type must be 2.")
    listing = Listing(call)
    marker = call.query.get("marker", "")
    page = await listing.page(marker)
    return listing.response(
        "ListBucketResult",
        page,
        listing.contents(page, with_owner=True),
        listing.key_field("Marker", marker),
        listing.key_field("NextMarker", page.last if page.is_truncated and listing.delimiter else None),
    )


async def _list_objects_v2(call: S3Call) -> Response:
    listing = Listing(call)
    token = call.query.get("continuation-token")
    after = call.query.get("start-after")
    marker = key_in_token(token) if token else after
    page = await listing.page(marker or "")
    return listing.response(
        "ListBucketResult",
        page,
        listing.contents(page, with_owner=call.query.get("fetch-owner", "").lower() == "true"),
        listing.key_field("StartAfter", after),
        xml.field("ContinuationToken", token),
        xml.field("NextContinuationToken", token_for(page.last) if page.is_truncated else None),
        xml.field("KeyCount", len(page.entries) + len(page.prefixes)),
    )
