"""ListObjectVersions. Each page shows the bucket at one instant, by key and then newest first."""

from __future__ import annotations

from contextlib import suppress

from fileserver.client.errors import DeniedError
from fileserver.client.session import versions_in
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api.call import OWNER, S3Call, invalid_argument
from fileserver.gateway.s3.api.listings import (
    KeyPage,
    Listing,
    start_name,
)
from fileserver.gateway.s3.api.metadata import xml_date
from fileserver.gateway.s3.api.versions import find_version, parse_id
from fileserver.model.files import PATH_BYTES_MAX, VERSION_MAX
from fileserver.model.keeping.kept import NULL_ID, Version
from fileserver.model.names import name_of
from fileserver.model.queries import ListAllVersions
from fileserver.model.s3.version_ids import id_of


async def list_versions(call: S3Call) -> Response:
    """Answer ListObjectVersions. Without a rule, each object has the one version ``null``."""
    listing = Listing(call)
    key = call.query.get("key-marker", "")
    version = call.query.get("version-id-marker", "")
    page = await _read_page(call, listing, key, await _first_id_listed(call, key, version))
    if not page.has_seen_files:
        await call.require_bucket(call.target)
    await listing.choose_metadata(page, "GetObjectVersion")
    next_version = None
    if page.is_truncated and page.entries:
        last_key, last_version = page.entries[-1]
        if last_key == page.last:  # Otherwise the page ends with a common prefix.
            next_version = id_of(last_version)
    return listing.response(
        "ListVersionsResult",
        page,
        (_entry(listing, *each) for each in page.entries),
        listing.key_field("KeyMarker", key),
        xml.field("VersionIdMarker", version),
        listing.key_field("NextKeyMarker", page.last if page.is_truncated else None),
        xml.field("NextVersionIdMarker", next_version),
    )


async def _first_id_listed(call: S3Call, key: str, text: str) -> int:
    """Return the lowest id of a key that earlier pages have covered. Ids are ordered, so it needn't exist any more."""
    version_id = parse_id(text or None, "version-id-marker")
    if version_id is None:
        return 1
    if not key:
        raise invalid_argument("version-id-marker", text, "A version-id-marker needs a key-marker.")
    if version_id != NULL_ID:
        return version_id
    path = f"{call.target.bucket}/{key}".encode()
    if len(path) <= PATH_BYTES_MAX:
        with suppress(DeniedError):
            if (version := await find_version(call, name_of(path), NULL_ID)) is not None:
                return version.id
    return VERSION_MAX  # The place of a deleted null version is unknown. Repeating versions is safer than skipping any.


async def _read_page(call: S3Call, listing: Listing, after: str, before: int) -> KeyPage[Version]:
    """Return what follows the id ``before`` of the key ``after``."""
    page: KeyPage[Version] = KeyPage(f"{call.target.bucket}/", listing.prefix, listing.delimiter, listing.count, after)
    if (start := page.first_key()) is not None:
        # A first page starts after all versions of the empty key, which is the bucket's own marker.
        query = ListAllVersions(
            page.limit,
            with_folders=page.delimiter == "/",
            prefix=page.stem,
            start=start_name(page.folder + start),
            before=before if start == after else VERSION_MAX,
        )
        await call.wait_to_list(query)
        found = versions_in(await call.sender.upstream.call(query))
        page.fill([(each.name, each) for each in found], keys_repeat=True)
    return page


def _entry(listing: Listing, key: str, version: Version) -> str:
    file = version.dated_file
    if version.is_deletion:
        tag = "DeleteMarker"
        description = xml.field("LastModified", xml_date(file.modified_us))
    else:
        tag = "Version"
        description = listing.describe(key, file)
    return (
        f"<{tag}>{listing.key_field('Key', key)}<VersionId>{id_of(version)}</VersionId>"
        f"<IsLatest>{'true' if version.is_latest else 'false'}</IsLatest>{description}<Owner>{OWNER}</Owner></{tag}>"
    )
