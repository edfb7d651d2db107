"""GetBucketVersioning and PutBucketVersioning. Versioning is the rule that keeps the versions under ``bucket/``."""

from __future__ import annotations

from typing import Final

from fileserver.client.errors import BadRequestError
from fileserver.client.history.cluster_version import cluster_version_of
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api.call import S3Call, xml_response
from fileserver.gateway.s3.api.versions import require_bucket_or_versions
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.commands import SetRule
from fileserver.model.errors import Reason
from fileserver.model.keeping.kept import SUSPENDED_WITH_NET, KeepRule, RuleState
from fileserver.model.keeping.safety_net import leaves_out
from fileserver.model.queries import GetRights, MayWrite
from fileserver.model.versions import SUSPENSIONS_RECORDED_SINCE

_ROOT: Final = "VersioningConfiguration"
_HAS_OBJECT_LOCK: Final = (
    "An Object Lock configuration is present on this bucket, so the versioning state cannot be changed."
)
"""Amazon's words. OpenTofu's provider looks for them when it destroys a bucket."""
_STATES: Final = {"Enabled": RuleState.KEEPING, "Suspended": RuleState.SUSPENDED}


async def get_versioning(call: S3Call) -> Response:
    """Answer GetBucketVersioning. A rule with a shorter prefix counts too, and one that has ended is suspended."""
    await call.require_reader()
    await require_bucket_or_versions(call, call.target)
    rule = (await call.rules(call.target)).rule_for(call.target.marker)
    status = None
    if rule is not None:
        status = "Enabled" if rule.state is RuleState.KEEPING else "Suspended"
    return xml_response(_ROOT, xml.field("Status", status))


async def put_versioning(call: S3Call) -> Response:
    """Answer PutBucketVersioning. The limits that apply to the bucket stay as they are."""
    marker = call.target.marker
    state = await _requested_state(call)
    await call.require_bucket(call.target)
    rule = (await call.rules(call.target)).rule_for(marker)
    if state is None:
        await call.sender.upstream.call(MayWrite(marker))
        if rule is not None:
            raise S3Error("IllegalVersioningConfigurationException", "Set Status to Enabled or Suspended.")
        return Response(200)
    number = SUSPENDED_WITH_NET if state is RuleState.SUSPENDED and await _must_ask_for_net(call, rule) else int(state)
    command = SetRule(marker, number)
    if rule is not None and rule.prefix != marker and rule.state is not RuleState.ENDED:
        command = SetRule(marker, number, rule.age_us, rule.versions)
    try:
        await call.sender.upstream.change(command)
    except BadRequestError as error:
        has_object_lock = rule is not None and rule.protection.has_object_lock
        if has_object_lock and error.reason in (Reason.LOCK_NEEDS_RULE, Reason.RULE_LOCKED):
            raise S3Error("InvalidBucketState", _HAS_OBJECT_LOCK) from None
        raise
    await call.keep_bucket()
    return Response(200)


async def _must_ask_for_net(call: S3Call, rule: KeepRule | None) -> bool:
    """Return whether the limits of a bucket's rule would make its suspension look like ``keep --leave-out``."""
    if rule is None or leaves_out(rule) or not (rule.age_us or rule.versions):
        return False
    wanted = SUSPENSIONS_RECORDED_SINCE
    return await cluster_version_of(call.sender.upstream, wanted, GetRights()) >= wanted


async def _requested_state(call: S3Call) -> RuleState | None:
    document = await call.document(_ROOT)
    if document is None:
        raise S3Error("MalformedXML", f"Send a {_ROOT} with the Status Enabled or Suspended.")
    fields = {each.tag: (each.text or "").strip() for each in document}
    if len(fields) < len(document):
        raise S3Error("MalformedXML", f"An element of the {_ROOT} is repeated.")
    status = fields.pop("Status", None)
    mfa_delete = fields.pop("MfaDelete", "Disabled")
    if status not in (None, *_STATES) or mfa_delete not in ("Enabled", "Disabled"):
        raise S3Error("MalformedXML", "Status must be Enabled or Suspended, and MfaDelete must be Disabled.")
    if mfa_delete == "Enabled":
        raise S3Error("NotImplemented", "MfaDelete isn't supported. Only an admin of the bucket can delete versions.")
    if fields:
        raise S3Error("NotImplemented", f"Versioning can't have the setting {min(fields)}.")
    return None if status is None else _STATES[status]
