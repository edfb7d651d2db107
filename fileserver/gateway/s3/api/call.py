"""An authenticated request with its bucket, key and parameters, and what every handler needs to execute one."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import quote, unquote_to_bytes
from xml.etree.ElementTree import Element

import attrs

from fileserver.client.errors import ClientError, DeniedError, NoSuchFileError
from fileserver.client.session import Reply, files_in, status_in, versions_in
from fileserver.config import ClusterConfig
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.listing_slots import ListQuery, wait_to_list
from fileserver.gateway.s3 import checksums, xml
from fileserver.gateway.s3.authentication import Requester
from fileserver.gateway.s3.bucket_rules import BucketRules, RuleCache
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.payload import Payload
from fileserver.model.commands import Cas, CheckPrefix, Command, Proposal
from fileserver.model.files import PATH_BYTES_MAX, File, Name
from fileserver.model.health.status import MemberStatus
from fileserver.model.names import name_of
from fileserver.model.queries import GetBucket, GetStatus, ListAllVersions, ListFiles, ListUploads, MayWrite, Stat
from fileserver.model.s3.buckets import POLICY, BucketSettings, bucket_of, is_bucket

OWNER_ID: Final = "quintet"
"""Files have no owners, so everything belongs to the cluster."""
OWNER: Final = xml.field("ID", OWNER_ID) + xml.field("DisplayName", OWNER_ID)
_DOCUMENT_BYTES_MAX: Final = 8 << 20
"""Enough for 1,000 keys with every character escaped, or for 10,000 parts."""
_PERCENT: Final = ord("%")
_NUMBER_MAX: Final = 2**31 - 1


@attrs.define(slots=True, weakref_slot=False)
class Location:
    """A bucket, or a key in it."""

    bucket: str
    key: str
    """Empty for the bucket itself."""
    name: Name
    """The name of the object's file, or of the bucket's marker."""

    @classmethod
    def of(cls, bucket: str, key: str) -> Location:
        """Return the location of a key. Raises S3Error if no file can have its path."""
        path = f"{bucket}/{key}".encode()
        if len(path) > PATH_BYTES_MAX:
            if not key:
                raise S3Error("InvalidBucketName", "The name of the bucket is too long.", BucketName=bucket)
            why = f"The bucket, a slash and the key can have {PATH_BYTES_MAX} bytes together."
            raise S3Error("KeyTooLongError", why, Size=len(path), MaxSizeAllowed=PATH_BYTES_MAX)
        return cls(bucket, key, name_of(path))

    @classmethod
    def parse(cls, encoded: bytes) -> Location:
        """Parse ``/bucket/key`` with percent-encoding. Raises S3Error."""
        bucket, _, key = decoded(encoded).removeprefix("/").partition("/")
        if key and not bucket:
            raise S3Error("InvalidBucketName", "The name of the bucket is empty.", BucketName="")
        return cls.of(bucket, key)

    @property
    def path(self) -> str:
        """``bucket/key`` or ``bucket``, as in an ARN."""
        return f"{self.bucket}/{self.key}" if self.key else self.bucket

    @property
    def marker(self) -> Name:
        """The name of the bucket's marker, which is also the prefix of its files."""
        return bucket_of(self.name)

    def no_such_bucket(self) -> S3Error:
        """Return the error for a missing bucket."""
        return S3Error("NoSuchBucket", "The specified bucket does not exist", BucketName=self.bucket)

    def no_such_key(self, headers: Mapping[str, str] | None = None) -> S3Error:
        """Return the error for a missing object."""
        return S3Error("NoSuchKey", "The specified key does not exist.", headers, Key=self.key)


def decoded(encoded: bytes) -> str:
    """Undo percent-encoding. Raises S3Error."""
    try:
        plain = unquote_to_bytes(encoded) if _PERCENT in encoded else encoded
        return plain.decode()
    except UnicodeDecodeError:
        raise S3Error("InvalidURI", "The URI isn't percent-encoded UTF-8.") from None


def invalid_argument(name: str, value: str, why: str) -> S3Error:
    """Return the error for a bad parameter or header."""
    return S3Error("InvalidArgument", why, ArgumentName=name, ArgumentValue=value)


def number(name: str, text: str, least: int = 0, most: int = _NUMBER_MAX) -> int:
    """Return the value of a parameter or header as a number. Raises S3Error."""
    if not (text.isascii() and text.isdigit() and len(text) <= len(str(most)) and least <= int(text) <= most):
        raise invalid_argument(name, text, f"{name} must be an integer between {least} and {most}.")
    return int(text)


def xml_response(name: str, *children: str, headers: Mapping[str, str] | None = None) -> Response:
    """Return a successful response that consists of a document."""
    return Response(200, {"Content-Type": "application/xml", **(headers or {})}, xml.document(name, *children))


@attrs.define(slots=True, weakref_slot=False)
class S3Call:
    """The argument of a handler. Its methods raise S3Error and the client's exceptions."""

    request: Request
    sender: Requester
    config: ClusterConfig
    target: Location
    query: dict[str, str]
    _rule_cache: RuleCache
    are_disks_encrypted: Callable[[], bool]
    """Returns whether every member currently declares its disk encrypted."""
    _first_generation: int = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Note the generation of the rules before this request changes anything."""
        self._first_generation = self._rule_cache.generation()

    def rules(self, location: Location) -> Awaitable[BucketRules]:
        """Return the rules of a bucket. They are up to date only if this request has had a reply from the server."""
        return self._rule_cache.get(self.sender, location.marker)

    def has_rules(self) -> bool:
        """Return whether the cluster has any rules. See `rules` for when to call this."""
        return self._rule_cache.generation() != 0

    def expects_rules(self, location: Location) -> bool:
        """Guess whether rules affect an object, from what earlier requests have found."""
        return self.has_rules() and self._rule_cache.last_seen(self.sender, location.marker).affect(location.name)

    def have_rules_changed(self) -> bool:
        """Return whether any rules may have changed during this request. See `rules` for when to call this."""
        return self._rule_cache.generation() != self._first_generation

    def settings(self) -> Awaitable[BucketSettings]:
        """Return the present settings of the target's bucket, whatever the sender may do. Show them only to admins."""
        return self.sender.upstream.ask(GetBucket(self.target.marker, is_for_gateway=True), BucketSettings)

    async def members(self) -> Sequence[MemberStatus]:
        """Return what this server knows of the cluster's members."""
        return status_in(await self.sender.upstream.call(GetStatus())).servers

    def target_url(self) -> str:
        """Return the URL of the target, at the host that the request names."""
        request = self.request
        target = self.target
        path = target.key if request.bucket_in_host else f"{target.bucket}/{target.key}"
        return f"{'https' if request.is_encrypted else 'http'}://{request.headers.get('host', '')}/{quote(path)}"

    def commit(self, *commands: Command) -> Awaitable[Reply]:
        """Execute commands as a transaction."""
        return self.sender.upstream.call(Proposal(commands, is_transaction=True))

    async def lookup(self, name: Name) -> File | None:
        """Return a file without its content; None if it doesn't exist."""
        details = await self.sender.upstream.lookup(name)
        return None if details is None else details.file

    async def require_object(self, location: Location) -> File:
        """Return a file without its content. Raises NoSuchKey or NoSuchBucket."""
        file = await self.lookup(location.name)
        if file is None:
            await self.require_bucket(location)
            raise location.no_such_key()
        return file

    def wait_to_list(self, query: ListQuery) -> Awaitable[None]:
        """Wait until the gateway has memory for the answer to a query."""
        return wait_to_list(self.request, self.sender.upstream, query)

    async def files(self, query: ListFiles) -> list[tuple[Name, File]]:
        """Return a listing."""
        return files_in(await self.sender.upstream.call(query))

    async def require_bucket(self, location: Location) -> None:
        """Raise NoSuchBucket if the user can see that a bucket doesn't exist."""
        if not location.bucket or await self.files(ListFiles(location.marker, limit=1)):
            return
        try:
            await self.sender.upstream.call(Stat(location.marker))
        except NoSuchFileError:
            if not await self.outlasts_its_files(location):
                raise location.no_such_bucket() from None
        except DeniedError:
            return  # The user may read only a part of the bucket, and that is empty.

    async def require_reader(self) -> None:
        """Raise DeniedError unless the user may read some of the target's bucket without the help of its policy."""
        await self.sender.upstream.call(ListUploads(1, self.target.marker))  # No policy allows this query.

    async def require_bucket_admin(self) -> None:
        """Raise DeniedError unless the user is an admin of the whole bucket. The store only checks an object's name."""
        await self.sender.upstream.call(GetBucket(self.target.marker))

    async def require_readable_bucket(self) -> None:
        """Raise the errors of `require_reader` and `require_bucket` for the target."""
        await self.require_reader()
        await self.require_bucket(self.target)

    async def has_versions(self, marker: Name) -> bool:
        """Return whether a bucket has any object, kept version or delete marker, apart from those of its own marker."""
        query = ListAllVersions(1, prefix=marker, start=marker, before=1)
        return bool(versions_in(await self.sender.upstream.call(query)))

    async def has_lasting_settings(self, location: Location) -> bool:
        """Return whether a bucket has a policy or lifecycle rules, with which it exists until it is deleted."""
        if not is_bucket(location.marker):
            return False
        settings = await self.sender.upstream.ask(GetBucket(location.marker, is_for_gateway=True), BucketSettings)
        return POLICY in settings.documents or bool((await self.rules(location)).lifecycle)

    async def outlasts_its_files(self, location: Location) -> bool:
        """Return whether a bucket exists even after ``rm -r``, through its settings, or its own rule and versions."""
        if await self.has_lasting_settings(location):
            return True
        return location.marker in (await self.rules(location)).by_prefix and await self.has_versions(location.marker)

    async def keep_bucket(self) -> None:
        """Give the target's bucket a marker if it exists, so that it outlasts its contents. This is only an attempt."""
        marker = self.target.marker
        with suppress(ClientError):
            if await self.lookup(marker) is None:
                create = Cas(marker, b"", 0)
                if await self.outlasts_its_files(self.target):
                    await self.commit(create)
                else:
                    await self.commit(CheckPrefix(marker, has_files=True), create)

    def content(self) -> Payload:
        """Return the content of an object or a part."""
        headers = self.request.headers
        if "content-length" not in headers and "transfer-encoding" not in headers:
            raise S3Error("MissingContentLength", "Send Content-Length, even if the content is empty.")
        return Payload(self.request, self.sender, self.config.max_file_bytes, MayWrite(self.target.name))

    async def refuse_body(self) -> None:
        """Raise S3Error if a copy has a body or a checksum, which would be ignored."""
        request = self.request
        if checksums.describes_content(request.headers):
            raise S3Error("NotImplemented", "A copy can't be verified with a checksum. Use x-amz-copy-source-if-match.")
        if await self._has_body():
            raise S3Error("InvalidRequest", "A copy can't have a body. Leave out either the body or x-amz-copy-source.")

    async def _has_body(self) -> bool:
        request = self.request
        size = request.headers.get("x-amz-decoded-content-length", request.headers.get("content-length"))
        if size is not None:
            return bool(size.strip("0"))
        if not request.has_arrived:  # Only those who may write can make the server wait for a chunk.
            await self.sender.upstream.call(MayWrite(self.target.name))
        return bool(await request.receive())

    async def body(self, *, with_checksum: bool = True) -> bytes:
        """Receive a document. ``with_checksum`` is as for `Payload`."""
        permission = MayWrite(self.target.name, is_prefix=not self.target.key)
        payload = Payload(self.request, self.sender, _DOCUMENT_BYTES_MAX, permission, with_checksum=with_checksum)
        return await payload.read_all(_DOCUMENT_BYTES_MAX)

    async def document(self, root: str, *, with_checksum: bool = True) -> Element | None:
        """Receive the body as XML; None if it is empty."""
        body = await self.body(with_checksum=with_checksum)
        try:
            return xml.parse(body, root) if body else None
        except ValueError as error:
            raise S3Error("MalformedXML", f"The XML is malformed: {error}.") from None
