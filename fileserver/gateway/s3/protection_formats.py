"""Object Lock's headers and documents. The functions that read them raise S3Error."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element

from fileserver.gateway.http.conditions import parse_date
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.files import CHECKSUM_PREFIX, DATE_US_MAX, MICROSECONDS, Attributes
from fileserver.model.health.skew import TOLERANCE_US
from fileserver.model.keeping.kept import RETENTION_DAYS_MAX, UNPROTECTED, Protection, RetentionMode, RuleProtection

BUCKET_HEADER: Final = "x-amz-bucket-object-lock-enabled"
BYPASS_HEADER: Final = "x-amz-bypass-governance-retention"
TOKEN_HEADER: Final = "x-amz-bucket-object-lock-token"
"""Amazon once demanded this for an existing bucket. Any value is accepted."""
_MODE_HEADER: Final = "x-amz-object-lock-mode"
_UNTIL_HEADER: Final = "x-amz-object-lock-retain-until-date"
_HOLD_HEADER: Final = "x-amz-object-lock-legal-hold"
HEADERS: Final = (_MODE_HEADER, _UNTIL_HEADER, _HOLD_HEADER)
UPLOAD_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}lock"
"""Holds the protection of a multipart upload until its version exists."""
_match_attribute: Final = re.compile(r"([012]) ([0-9]{1,18}) ([01])").fullmatch
_MODES: Final = {mode.name: mode for mode in (RetentionMode.GOVERNANCE, RetentionMode.COMPLIANCE)}
_DAYS_PER_YEAR: Final = 365
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


class DefaultRetention(NamedTuple):
    """The retention that a bucket gives each new version."""

    mode: RetentionMode = RetentionMode.NONE
    days: int = 0
    is_in_years: bool = False


def _invalid(name: str, value: str, requirement: str) -> S3Error:
    return S3Error("InvalidArgument", f"{name} must be {requirement}.", ArgumentName=name, ArgumentValue=value)


# Dates, which have milliseconds as at Amazon


def _future_date_us(name: str, text: str) -> int:
    date_us = _parse_date_us(text)
    if date_us is None:
        raise _invalid(name, text, "a date such as 2040-01-31T00:00:00Z")
    if not time.time_ns() // 1000 < date_us <= DATE_US_MAX:
        raise _invalid(name, text, f"in the future, and no later than {_format_date(DATE_US_MAX)}")
    return date_us


def _parse_date_us(text: str) -> int | None:
    try:
        date = datetime.fromisoformat(text)
    except ValueError:
        seconds = parse_date(text)
        return None if seconds is None else seconds * MICROSECONDS
    elapsed = date.replace(tzinfo=date.tzinfo or UTC) - _EPOCH
    return elapsed // _MILLISECOND * 1000


def _format_date(date_us: int) -> str:
    """Round up, so that a client that sends the date back doesn't shorten the retention."""
    date = _EPOCH + min(date_us + 999, DATE_US_MAX) // 1000 * _MILLISECOND
    return date.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def describe_protection(protection: Protection) -> str:
    """Say what protects a version now, and how that ends. The text is empty without a retention or a hold."""
    sentences = []
    if protection.is_held:
        sentences.append("It has a legal hold, which an admin of the bucket can release.")
    if protection.until_us > time.time_ns() // 1000:
        until = _format_date(protection.until_us)
        sentences.append(f"It has a {protection.mode.name} retention until {until}.")
        if protection.mode is RetentionMode.GOVERNANCE:
            sentences.append(f"An admin of the bucket can bypass that with {BYPASS_HEADER}: true.")
        else:
            sentences.append("Only the operator can lift that, with quintet-fs keep --unlock.")
    return " ".join(sentences)


# Headers


def is_true(headers: Mapping[str, str], name: str) -> bool:
    """Return the value of a boolean header."""
    value = headers.get(name, "")
    if value.lower() not in ("", "true", "false"):
        raise _invalid(name, value, "true or false")
    return value.lower() == "true"


def from_headers(headers: Mapping[str, str]) -> Protection | None:
    """Return the protection that an upload or a copy asks for, if any."""
    if _MODE_HEADER not in headers and _UNTIL_HEADER not in headers and _HOLD_HEADER not in headers:
        return None
    mode, until, hold = (headers.get(name, "") for name in HEADERS)
    if hold.upper() not in ("", "ON", "OFF"):
        raise _invalid(_HOLD_HEADER, hold, "ON or OFF")
    is_held = hold.upper() == "ON"
    if not mode and not until:
        return Protection(is_held=True) if is_held else None
    if mode.upper() not in _MODES:
        raise _invalid(_MODE_HEADER, mode, "GOVERNANCE or COMPLIANCE")
    return Protection(_MODES[mode.upper()], _future_date_us(_UNTIL_HEADER, until), is_held)


def headers_for(protection: Protection) -> dict[str, str]:
    """Return the headers that describe the protection of a version."""
    headers = {_HOLD_HEADER: "ON"} if protection.is_held else {}
    if protection.mode:
        headers |= {_MODE_HEADER: protection.mode.name, _UNTIL_HEADER: _format_date(protection.until_us)}
    return headers


def upload_attributes(protection: Protection) -> dict[str, str]:
    """Return the attributes in which a multipart upload carries its protection."""
    return {UPLOAD_ATTRIBUTE: f"{protection.mode:d} {protection.until_us} {protection.is_held:d}"}


def from_upload(attributes: Attributes) -> Protection | None:
    """Read what `upload_attributes` returned. Its date may have passed since."""
    match = _match_attribute(dict(attributes).get(UPLOAD_ATTRIBUTE, ""))
    if match is None:
        return None
    mode, until_us, is_held = map(int, match.groups())
    return Protection(RetentionMode(mode), until_us, bool(is_held))


# Documents


def _fields_of(element: Element | None, *names: str) -> dict[str, str]:
    """Return the text of each child. An unknown one is refused, since it might ask for more protection."""
    if element is None:
        raise S3Error("MalformedXML", f"The document lacks the element that contains {names[0]}.")
    fields = {child.tag: (child.text or "").strip() for child in element}
    if any("EventHold" in name for name in fields):
        raise S3Error("NotImplemented", "Event holds aren't supported. Use a legal hold, and then set a retention.")
    if len(fields) < len(element) or fields.keys() - names:
        raise S3Error("MalformedXML", f"{element.tag} can only contain {', '.join(names)}, each at most once.")
    return fields


def _mode_in(fields: Mapping[str, str]) -> RetentionMode:
    if fields.get("Mode") not in _MODES:
        raise S3Error("MalformedXML", "Mode must be GOVERNANCE or COMPLIANCE.")
    return _MODES[fields["Mode"]]


def default_in(configuration: Element | None) -> DefaultRetention:
    """Read an ObjectLockConfiguration."""
    status = _fields_of(configuration, "ObjectLockEnabled", "Rule").get("ObjectLockEnabled")
    if configuration is None or status != "Enabled":
        raise S3Error("MalformedXML", "ObjectLockEnabled must be Enabled. Object Lock can't be turned off.")
    rule = configuration.find("Rule")
    if rule is None:
        return DefaultRetention()
    _fields_of(rule, "DefaultRetention")
    fields = _fields_of(rule.find("DefaultRetention"), "Mode", "Days", "Years")
    mode = _mode_in(fields)
    is_in_years = "Years" in fields
    period = fields.get("Years" if is_in_years else "Days", "")
    if {"Days", "Years"} <= fields.keys() or not re.fullmatch("-?[0-9]{1,18}", period):
        raise S3Error("MalformedXML", "DefaultRetention needs a whole number of either Days or Years.")
    days = int(period) * (_DAYS_PER_YEAR if is_in_years else 1)
    if not 0 < days <= RETENTION_DAYS_MAX:
        raise S3Error("InvalidRetentionPeriod", f"The period must be from 1 to {RETENTION_DAYS_MAX} days, not {days}.")
    return DefaultRetention(mode, days, is_in_years)


def configuration_fields(protection: RuleProtection) -> str:
    """Return the content of an ObjectLockConfiguration."""
    status = xml.field("ObjectLockEnabled", "Enabled")
    if not protection.default_days:
        return status
    years, other_days = divmod(protection.default_days, _DAYS_PER_YEAR)
    is_in_years = protection.is_in_years and not other_days
    period = xml.field("Years", years) if is_in_years else xml.field("Days", protection.default_days)
    default = xml.element("DefaultRetention", xml.field("Mode", protection.default_mode.name), period)
    return status + xml.element("Rule", default)


def retention_in(document: Element | None) -> Protection:
    """Read a Retention. An empty one asks for its removal."""
    fields = _fields_of(document, "Mode", "RetainUntilDate")
    if not any(fields.values()):
        return UNPROTECTED
    until = fields.get("RetainUntilDate", "")
    if _parse_date_us(until) is None:
        raise S3Error("MalformedXML", "A Retention needs a RetainUntilDate such as 2040-01-31T00:00:00Z.")
    return Protection(_mode_in(fields), _future_date_us("RetainUntilDate", until))


def shortens(old: Protection, new: Protection) -> bool:
    """Return whether a new retention has a date that is clearly before that of the old one."""
    return 0 < new.until_us < old.until_us - TOLERANCE_US


def retention_fields(protection: Protection) -> str:
    """Return the content of a Retention."""
    return xml.fields(Mode=protection.mode.name, RetainUntilDate=_format_date(protection.until_us))


def is_held_in(document: Element | None) -> bool:
    """Read a LegalHold."""
    status = _fields_of(document, "Status").get("Status")
    if status not in ("ON", "OFF"):
        raise S3Error("MalformedXML", "Status must be ON or OFF.")
    return status == "ON"
