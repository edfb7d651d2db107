"""The lifecycle configuration of a bucket. The leader executes the rules (:mod:`fileserver.store.queries.due`).

Tools such as OpenTofu compare what they read with what they have put. So a rule's ``spelling`` has a word for each
optional element that it was given with, and whose presence its other fields don't show.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final
from xml.etree.ElementTree import Element

from fileserver.client.errors import VersionError
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api.call import S3Call, invalid_argument, number, xml_response
from fileserver.gateway.s3.api.metadata import xml_date
from fileserver.gateway.s3.api.subresources.bucket_settings import etag_of
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.commands import LIFECYCLE_BYTES_MAX, ReplaceLifecycle, SetLifecycle
from fileserver.model.files import MICROSECONDS, PATH_BYTES_MAX, VERSION_MAX
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.keeping.lifecycle import (
    ID_LENGTH_MAX,
    LIFECYCLE_RULES_MAX,
    LifecycleRule,
    encode_lifecycle,
    lifecycle_checksum,
)
from fileserver.model.queries import MayWrite

_ROOT: Final = "LifecycleConfiguration"
_ABOVE: Final = "ObjectSizeGreaterThan"
_BELOW: Final = "ObjectSizeLessThan"
_MARKERS: Final = "ExpiredObjectDeleteMarker"
_NONCURRENT: Final = "NoncurrentVersionExpiration"
_NEWER: Final = "NewerNoncurrentVersions"
_ABORT: Final = "AbortIncompleteMultipartUpload"
_ACTIONS: Final = ("Expiration", _NONCURRENT, _ABORT)
_UNSUPPORTED: Final = {
    "Transition": "There is only one storage class",
    "NoncurrentVersionTransition": "There is only one storage class",
    "Tag": "Rules can select objects only by prefix and size",
    **dict.fromkeys(
        ("AllVersionsExpiration", "DelMarkerExpiration", "ExpiredObjectAllVersions"),
        f"Old versions expire only through {_NONCURRENT}, not through MinIO's extensions",
    ),
}
_CHANGED_MEANWHILE: Final = "Somebody has changed the bucket's expiry in the meantime. Cancel, and open it again."
_NEWER_MAX: Final = 100
_MINIMUM_HEADER: Final = "x-amz-transition-default-minimum-object-size"
_MINIMUMS: Final = ("all_storage_classes_128K", "varies_by_storage_class")
"""The first is the default. They only matter to transitions, but OpenTofu waits until it reads its value back."""


async def get_lifecycle(call: S3Call) -> Response:
    """Answer GetBucketLifecycleConfiguration."""
    await call.require_readable_bucket()
    rules = (await call.rules(call.target)).lifecycle
    if not rules:
        raise S3Error("NoSuchLifecycleConfiguration", "The bucket lifecycle isn't set.", BucketName=call.target.bucket)
    default, alternative = _MINIMUMS
    minimum = alternative if alternative in rules[0].spelling.split() else default
    return xml_response(_ROOT, *map(_format_rule, rules), headers={_MINIMUM_HEADER: minimum})


async def put_lifecycle(call: S3Call) -> Response:
    """Answer PutBucketLifecycleConfiguration, which replaces all rules."""
    minimum = call.request.headers.get(_MINIMUM_HEADER, _MINIMUMS[0])
    if minimum not in _MINIMUMS:
        raise S3Error("InvalidRequest", f"{_MINIMUM_HEADER} must be {' or '.join(_MINIMUMS)}.")
    rules = _parse_rules(await call.document(_ROOT))
    if minimum != _MINIMUMS[0]:
        rules[0] = rules[0]._replace(spelling=f"{rules[0].spelling} {minimum}")
    content = encode_lifecycle(rules)
    if len(content) > LIFECYCLE_BYTES_MAX:
        raise S3Error("InvalidRequest", f"The rules take over {LIFECYCLE_BYTES_MAX} bytes. Use fewer or shorter ones.")
    await call.require_bucket(call.target)
    await call.sender.upstream.change(SetLifecycle(call.target.marker, content))
    await call.keep_bucket()  # The rules may delete all of its files.
    return Response(200, {_MINIMUM_HEADER: minimum})


async def delete_lifecycle(call: S3Call) -> Response:
    """Answer DeleteBucketLifecycle. If there are no rules, it changes nothing and so needs no admin."""
    await call.sender.upstream.call(MayWrite(call.target.marker))
    if (await call.rules(call.target)).lifecycle:
        await call.sender.upstream.change(SetLifecycle(call.target.marker, b""))
    else:
        await call.require_bucket(call.target)
    return Response(204)


def is_custom(rules: Sequence[LifecycleRule]) -> bool:
    """Return whether rules do anything but delete all objects after some days."""
    if len(rules) != 1:
        return bool(rules)
    (rule,) = rules
    return not rule.days or rule != LifecycleRule(rule.id, days=rule.days, spelling=rule.spelling)


def lifecycle_etag(rules: Sequence[LifecycleRule]) -> str:
    """Return the ETag of a bucket's rules."""
    return etag_of(encode_lifecycle(rules))


async def set_expiry(call: S3Call, days: int, if_etag: str | None) -> None:
    """Delete all objects after some days, or with 0 never, for the web page. Any other configuration stays.

    With ``if_etag``, refuse to replace any rules but those that have this `lifecycle_etag`.
    """
    await call.require_bucket_admin()
    await call.require_bucket(call.target)
    old = (await call.rules(call.target)).lifecycle
    if is_custom(old):
        raise S3Error("InvalidBucketState", "The bucket has custom lifecycle rules. Change them with an S3 client.")
    rule = old[0] if old else LifecycleRule("expire-all", spelling="Filter")
    rules = [rule._replace(days=days)] if days else []
    if rules != [*old]:  # A repeated request finds its own result.
        if if_etag not in (None, lifecycle_etag(old)):
            raise S3Error("PreconditionFailed", _CHANGED_MEANWHILE)
        await _replace(call, old, rules)
    await call.keep_bucket()  # The rule may delete all of its files.


async def _replace(call: S3Call, old: Sequence[LifecycleRule], new: Sequence[LifecycleRule]) -> None:
    """Set a bucket's rules if it still has the old ones. Raises S3Error."""
    command = ReplaceLifecycle(call.target.marker, encode_lifecycle(new), lifecycle_checksum(old))
    try:
        await call.sender.upstream.change(command)
    except VersionError:
        raise S3Error("PreconditionFailed", _CHANGED_MEANWHILE) from None


# Parsing


def _parse_rules(document: Element | None) -> list[LifecycleRule]:
    if document is None or not 0 < len(document) <= LIFECYCLE_RULES_MAX or any(it.tag != "Rule" for it in document):
        raise S3Error("MalformedXML", f"A {_ROOT} consists of 1 to {LIFECYCLE_RULES_MAX} Rule elements.")
    rules: dict[str, LifecycleRule] = {}
    for rule in map(_parse_rule, document):
        if rules.setdefault(rule.id, rule) is not rule:
            raise invalid_argument("ID", rule.id, "Two rules have the same ID. Give each its own.")
    return [*rules.values()]


def _children(parent: Element, *allowed: str) -> dict[str, Element]:
    """Return the children by tag. Whatever is unknown might narrow the rule, so ignoring it could delete too much."""
    children: dict[str, Element] = {}
    for child in parent:
        if child.tag in _UNSUPPORTED:
            raise S3Error("NotImplemented", f"{_UNSUPPORTED[child.tag]}, so a rule can't have the element {child.tag}.")
        if child.tag not in allowed or children.setdefault(child.tag, child) is not child:
            raise S3Error("MalformedXML", f"The element {child.tag} is unknown or repeated in {parent.tag}.")
    if allowed and (parent.text or "").strip():
        raise S3Error("MalformedXML", f"{parent.tag} must contain elements such as {allowed[0]}, and no text.")
    return children


def _text(element: Element | None) -> str:
    if element is None:
        return ""
    _children(element)
    return element.text or ""


def _number(fields: dict[str, Element], tag: str, least: int = 1, most: int = 2**31 - 1) -> int:
    """Return the number in an element; one below the least if the element is missing."""
    return number(tag, _text(fields[tag]).strip(), least, most) if tag in fields else least - 1


def _parse_rule(element: Element) -> LifecycleRule:
    fields = _children(element, "ID", "Status", "Prefix", "Filter", *_ACTIONS)
    rule_id = _text(fields.get("ID")) or secrets.token_hex(16)
    status = _text(fields.get("Status")).strip()
    if len(rule_id) > ID_LENGTH_MAX:
        raise invalid_argument("ID", rule_id, f"The ID of a rule can have {ID_LENGTH_MAX} characters.")
    if status not in ("Enabled", "Disabled"):
        raise S3Error("MalformedXML", "The Status of a rule must be Enabled or Disabled.")
    if fields.keys().isdisjoint(_ACTIONS):
        raise S3Error("InvalidRequest", f"A rule needs at least one of the actions {', '.join(_ACTIONS)}.")
    rule = _with_filter(LifecycleRule(rule_id, status == "Enabled"), fields)
    if "Expiration" in fields:
        rule = _with_expiration(rule, _children(fields["Expiration"], "Days", "Date", _MARKERS))
    if _NONCURRENT in fields:
        limits = _action(fields[_NONCURRENT], "NoncurrentDays", _NEWER)
        newer_versions = _number(limits, _NEWER, most=_NEWER_MAX)
        rule = rule._replace(noncurrent_days=_number(limits, "NoncurrentDays"), newer_versions=newer_versions)
    if _ABORT in fields:
        rule = rule._replace(abort_days=_number(_action(fields[_ABORT], "DaysAfterInitiation"), "DaysAfterInitiation"))
    if rule.newer_versions and "Prefix" in fields:
        raise S3Error("InvalidRequest", f"A rule with {_NEWER} must have its Prefix in a Filter.")
    if (rule.size_above >= 0 or rule.size_below) and (rule.abort_days or rule.expires_markers):
        raise S3Error("InvalidRequest", f"A rule with {_ABORT} or {_MARKERS} can't select objects by size.")
    return rule


def _action(element: Element, required: str, *optional: str) -> dict[str, Element]:
    fields = _children(element, required, *optional)
    if required not in fields:
        raise S3Error("MalformedXML", f"{element.tag} needs the element {required}.")
    return fields


def _with_filter(rule: LifecycleRule, fields: dict[str, Element]) -> LifecycleRule:
    words = []
    if "Filter" in fields:
        if "Prefix" in fields:
            raise S3Error("MalformedXML", "A rule can't have both Filter and Prefix. Put the Prefix into the Filter.")
        words = ["Filter"]
        fields = _children(fields["Filter"], "Prefix", _ABOVE, _BELOW, "And")
        if len(fields) > 1:
            raise S3Error("MalformedXML", "A Filter can have only one element. Combine several in And.")
        if "And" in fields:
            words = ["Filter", "And"]
            fields = _children(fields["And"], "Prefix", _ABOVE, _BELOW)
    prefix = _text(fields.get("Prefix"))
    if len(prefix.encode()) > PATH_BYTES_MAX:
        raise invalid_argument("Prefix", prefix, f"A prefix can have {PATH_BYTES_MAX} bytes.")
    above = _number(fields, _ABOVE, 0, VERSION_MAX - 1)
    below = _number(fields, _BELOW, 1, VERSION_MAX)
    if 0 < below <= above:
        raise S3Error("InvalidRequest", f"{_ABOVE} must be less than {_BELOW}.")
    spelling = " ".join([*words, "Prefix"] if "Prefix" in fields else words)
    return rule._replace(prefix=prefix, size_above=above, size_below=below, spelling=spelling)


def _with_expiration(rule: LifecycleRule, fields: dict[str, Element]) -> LifecycleRule:
    if _MARKERS in fields:
        text = _text(fields[_MARKERS]).strip()
        if text not in ("true", "false"):
            raise S3Error("MalformedXML", f"{_MARKERS} must be true or false.")
        rule = rule._replace(expires_markers=text == "true", spelling=f"{rule.spelling} {_MARKERS}")
    triggers = ["Days" in fields, "Date" in fields, rule.expires_markers]
    if not fields or triggers.count(True) > 1:
        raise S3Error("MalformedXML", f"Expiration needs exactly one of Days, Date and {_MARKERS}.")
    date_us = _midnight_us(_text(fields["Date"]).strip()) if "Date" in fields else 0
    return rule._replace(days=_number(fields, "Days"), date_us=date_us)


def _midnight_us(text: str) -> int:
    try:
        date = datetime.fromisoformat(text)
        date_us = round(date.replace(tzinfo=date.tzinfo or UTC).astimezone(UTC).timestamp()) * MICROSECONDS
    except (ValueError, OverflowError):
        raise S3Error("MalformedXML", "A Date must have the form 2030-01-31T00:00:00Z.") from None
    if date_us <= 0 or date_us % DAY_US or date.microsecond:
        raise invalid_argument("Date", text, "A Date must be at midnight in UTC, and after 1970-01-01.")
    return date_us


# Formatting


def _format_rule(rule: LifecycleRule) -> str:
    words = rule.spelling.split()
    selection = (
        xml.field("Prefix", rule.prefix if rule.prefix or "Prefix" in words else None)
        + xml.field(_ABOVE, rule.size_above if rule.size_above >= 0 else None)
        + xml.field(_BELOW, rule.size_below or None)
    )
    for wrapper in ("And", "Filter"):
        if wrapper in words:
            selection = xml.element(wrapper, selection)
    actions = (
        xml.field("Days", rule.days or None)
        + xml.field("Date", xml_date(rule.date_us) if rule.date_us else None)
        + xml.field(_MARKERS, rule.expires_markers if rule.expires_markers or _MARKERS in words else None),
        xml.field("NoncurrentDays", rule.noncurrent_days or None) + xml.field(_NEWER, rule.newer_versions or None),
        xml.field("DaysAfterInitiation", rule.abort_days or None),
    )
    return xml.element(
        "Rule",
        xml.field("ID", rule.id),
        selection,
        xml.field("Status", "Enabled" if rule.is_enabled else "Disabled"),
        *(xml.element(tag, fields) for tag, fields in zip(_ACTIONS, actions, strict=True) if fields),
    )
