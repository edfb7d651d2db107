"""Lists unfinished multipart uploads, which count towards quotas although they are neither files nor versions."""

from __future__ import annotations

from fileserver.client.history.past import AnySession
from fileserver.client.session import expect
from fileserver.model.answers import UploadList
from fileserver.model.files import Name
from fileserver.model.multipart import LISTED_MAX, MultipartUpload
from fileserver.model.queries import ListUploads


async def unfinished_uploads(session: AnySession, prefix: Name) -> list[MultipartUpload]:
    """Return the uploads with a prefix that the user may read, by path. Raises ClientError."""
    found: list[MultipartUpload] = []
    query = ListUploads(LISTED_MAX, prefix)
    while True:
        page = expect(UploadList, await session.call(query)).uploads
        found += page
        if len(page) < LISTED_MAX:
            return found
        query = ListUploads(LISTED_MAX, prefix, page[-1].name, page[-1].id)
