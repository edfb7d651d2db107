"""ACLs, and the ownership controls that can switch them off.

No ACL is stored, and none grants anything. A request can only confirm what holds already: ``private``, or
``public-read`` where the bucket's policy makes that true.
"""

from __future__ import annotations

from functools import partial
from typing import Final
from xml.etree.ElementTree import Element

from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api.call import OWNER, OWNER_ID, S3Call, xml_response
from fileserver.gateway.s3.api.subresources import bucket_settings
from fileserver.gateway.s3.api.subresources.public_access import BLOCK_ACLS, IGNORE_ACLS, flags_in
from fileserver.gateway.s3.api.subresources.settings import confirm, require_target
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.access.users import GET, LIST
from fileserver.model.queries import MayWrite
from fileserver.model.s3.buckets import BucketSettings

HEADER: Final = "x-amz-acl"
OWNERSHIP: Final = "ownershipControls"
_ENFORCED: Final = "BucketOwnerEnforced"
OWNERSHIPS: Final = {each.lower(): each for each in (_ENFORCED, "BucketOwnerPreferred", "ObjectWriter")}
_PRIVATE: Final = ("", "private", "bucket-owner-full-control", "bucket-owner-read")
"""Everything has one owner, so whatever is granted to the owner or the writer is granted already."""
_PUBLIC_READ: Final = "public-read"
_PUBLIC: Final = (_PUBLIC_READ, "public-read-write", "authenticated-read")
_ALL_USERS: Final = "http://acs.amazonaws.com/groups/global/AllUsers"
_OWNERS_GRANT: Final = (OWNER_ID, "FULL_CONTROL")
_ROOT: Final = "AccessControlPolicy"
_OWNERSHIP_ROOT: Final = "OwnershipControls"


async def require_true(call: S3Call, acl: str) -> None:
    """Raise S3Error unless a canned ACL holds for the target already. A private one takes no request to the server."""
    if acl.lower() in _PRIVATE:
        return
    error = _refusal(call, acl.lower(), await call.settings())
    if error is not None:
        await call.sender.upstream.call(MayWrite(call.target.name))  # Only writers learn of the settings.
        raise error


def _refusal(call: S3Call, acl: str, settings: BucketSettings) -> S3Error | None:
    target = call.target
    if acl in _PUBLIC and BLOCK_ACLS in flags_in(settings):
        return S3Error("AccessDenied", f"Access Denied: the bucket has {BLOCK_ACLS}. Leave out the ACL.")
    if settings.documents.get(OWNERSHIP) == _ENFORCED:
        return S3Error("AccessControlListNotSupported", f"The bucket has {_ENFORCED}. Leave out the ACL.")
    if acl != _PUBLIC_READ:
        why = "The only ACLs are private and public-read. Give other permissions with quintet-fs users."
        return S3Error("NotImplemented", why, Header=HEADER)
    if target.key:
        level = GET
        action = "s3:GetObject for this key"
    else:
        level = LIST
        action = "s3:ListBucket"
    if not settings.allows(level, target.name):
        advice = f"First allow everybody {action}, with PutBucketPolicy."
        is_creating_bucket = not target.key and "acl" not in call.query
        if is_creating_bucket:
            advice = "Create the bucket without an ACL, then give it a public policy with PutBucketPolicy."
        return S3Error("NotImplemented", f"An ACL can't make anything public. {advice}", Header=HEADER)
    return None


async def get_acl(call: S3Call) -> Response:
    """Answer GetBucketAcl or GetObjectAcl. Clients send the result back when they copy, so it has to be acceptable."""
    await require_target(call)
    settings = await call.settings()
    grants = [_grant("CanonicalUser", OWNER, "FULL_CONTROL")]
    is_current = "versionId" not in call.query  # The policy opens no version by its id.
    if is_current and IGNORE_ACLS not in flags_in(settings) and _refusal(call, _PUBLIC_READ, settings) is None:
        grants.append(_grant("Group", xml.field("URI", _ALL_USERS), "READ"))
    return xml_response(_ROOT, xml.element("Owner", OWNER), xml.element("AccessControlList", *grants))


def _grant(kind: str, fields: str, permission: str) -> str:
    grantee = f'<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="{kind}">{fields}</Grantee>'
    return xml.element("Grant", grantee, xml.field("Permission", permission))


async def put_acl(call: S3Call) -> Response:
    """Answer PutBucketAcl or PutObjectAcl. The routing has checked the header."""
    document = await call.document(_ROOT)
    if document is not None:
        await require_true(call, _canned(document))
    elif HEADER not in call.request.headers:
        raise S3Error("NotImplemented", f"Send the ACL private or public-read, in {HEADER} or as an {_ROOT}.")
    return await confirm(call, 200)


def _canned(document: Element) -> str:
    """Return the name of the canned ACL with the same grants; ``other`` if it isn't supported."""
    grants = {
        (each.findtext("Grantee/ID") or each.findtext("Grantee/URI"), each.findtext("Permission"))
        for each in document.iter("Grant")
    }
    if grants == {_OWNERS_GRANT}:
        return "private"
    return _PUBLIC_READ if grants == {_OWNERS_GRANT, (_ALL_USERS, "READ")} else "other"


async def get_ownership(call: S3Call) -> Response:
    """Answer GetBucketOwnershipControls."""
    ownership = await bucket_settings.read_document(call, OWNERSHIP, "OwnershipControlsNotFoundError")
    return xml_response(_OWNERSHIP_ROOT, xml.element("Rule", xml.field("ObjectOwnership", ownership)))


async def put_ownership(call: S3Call) -> Response:
    """Answer PutBucketOwnershipControls."""
    document = await call.document(_OWNERSHIP_ROOT)
    ownership = ""
    if document is not None and [each.tag for each in document.iter()][1:] == ["Rule", "ObjectOwnership"]:
        ownership = document.findtext("Rule/ObjectOwnership", "").strip()
    if ownership not in OWNERSHIPS.values():
        raise S3Error("MalformedXML", f"Send one Rule with the ObjectOwnership {' or '.join(OWNERSHIPS.values())}.")
    await bucket_settings.change_settings(call, partial(bucket_settings.with_document, OWNERSHIP, ownership))
    return Response(200)
