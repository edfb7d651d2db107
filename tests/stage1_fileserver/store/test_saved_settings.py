"""Users and quotas in a backup."""

from __future__ import annotations

import pytest
from attrs import evolve

from fileserver.model.access.admissions import Admissions
from fileserver.model.access.users import ANYONE, SETTINGS_BYTES_MAX, WITHOUT_USERS, OldSecret, User
from fileserver.model.commands import ALL_SETTINGS_BYTES_MAX
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import VERSION_MAX
from fileserver.model.formats.record_kinds import (
    BucketLifecycle,
    ConfiguredBucket,
    FileGaps,
    RestoredBucket,
    RuleGaps,
    record_lines,
)
from fileserver.model.formats.released import LAST_CLUSTER_VERSION
from fileserver.model.formats.settings import parse_settings, settings_lines, why_not_storable
from fileserver.model.keeping.kept import RULES_MAX, Gap, Instant, KeepRule, RuleState
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.model.quotas import Quota
from fileserver.model.s3.buckets import ALL_BUCKET_SETTINGS_BYTES_MAX, BucketSettings
from fileserver.model.schema import UnknownField
from fileserver.model.settings import RULE_TEXT_BYTES_MAX, USERS_BYTES_MAX
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.tables.kept.rule_table import GAPS_MAX, NAMES_WITH_GAPS_MAX
from tests.support.store.commands import WITH_ORIGINS, begin_import, end_import, new_store, run


def test_lines_that_are_no_settings() -> None:
    with pytest.raises(ValueError, match="neither a user nor a quota"):
        parse_settings(b"group anna admin\n")


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (b"user anna admin \nquota 5 0 a/\n", None),
        (b"nonsense\n", "a line describes neither"),
        (b"user " + b"a" * 65 + b" admin \n", "the name or the settings of a user are too long"),
        (b"user anna read " + b"a" * 3 * SETTINGS_BYTES_MAX, "the name or the settings of a user are too long"),
        (b"quota -1 0 a/\n", "a quota is out of range, or its prefix is too long"),
        (b"quota 1 0 " + b"a" * 256, "a quota is out of range, or its prefix is too long"),
    ],
    ids=range(6),
)
def test_settings_that_no_snapshot_could_hold(text: bytes, why: str | None) -> None:
    assert why_not_storable(text) == why


def test_rules_and_the_number_of_their_rows_survive_the_round_trip() -> None:
    text = b'keep 1 5 3 7 8 0 0 0 s/\nlifecycle s/ {"id":"a"}\ngaps 1 2 3 4 s/\ngap 5 6 7 8 s/a\nrows 9\n'
    settings = parse_settings(text)
    assert (settings.rows, settings.rule_set.rules[0].versions, b"".join(settings_lines(settings, WITH_ORIGINS))) == (
        9,
        3,
        text,
    )


def text_of(*records: object) -> bytes:
    return b"records 0\n" + b"".join(record_lines(records, SUPPORTED_VERSION))


ANNA = User(b"anna", 1, b"salt hash", ((b"admin", b""),))
OLD = OldSecret(is_key=False, credential=2, deadline_us=5, secret=b"salt hash")
GAP = Gap(Instant(1, 2), Instant(3, 4))


@pytest.mark.parametrize(
    "record",
    [
        evolve(ANNA, name=b"a" * 65),
        evolve(ANNA, name=b"an\nna"),
        evolve(ANNA, credential=WITHOUT_USERS),
        evolve(ANNA, key=b"short", key_credential=2),
        evolve(ANNA, name=ANYONE, key=b"k" * 20, key_credential=2),
        evolve(ANNA, old_secrets=(OLD,) * 9),
        evolve(ANNA, old_secrets=(evolve(OLD, deadline_us=0),)),
        evolve(ANNA, old_secrets=(evolve(OLD, secret=b"x" * 257),)),
        evolve(ANNA, permissions=((b"read", b"a" * 3 * SETTINGS_BYTES_MAX),)),
        evolve(ANNA, permissions=((b"owner", b""),)),
        evolve(ANNA, permissions=((b"read", b"a\nadmin"),)),
        evolve(ANNA, token=b"salt hash\nadmin"),
        Quota(b"a b", 1, 1),
        Quota(b"a" * 256, 1, 1),
        Quota(b"a", 10**13, 1),
        KeepRule(b"a\n", RuleState.KEEPING),
        FileGaps(b"a" * 4000, (GAP,)),
        BucketLifecycle(b"b /", LifecycleRule("id")),
        BucketLifecycle(b"b/", LifecycleRule("i" * 256)),
        ConfiguredBucket(b"b/", BucketSettings(public=((b"get", b"c/"),))),
        ConfiguredBucket(b"b/", BucketSettings(public=((b"write", b"b/"),))),
        RestoredBucket(b"b/", 5),
        Admissions(1),
    ],
    ids=range(23),
)
def test_an_import_refuses_what_no_command_could_have_stored(record: object) -> None:
    assert why_not_storable(text_of(ANNA)) is None
    assert why_not_storable(text_of(record))
    store = new_store()
    run(store, begin_import(b"backup", 5))
    before = store.state_hash()
    assert run(store, end_import(b"backup", text_of(record))) == [Invalid(Reason.BAD_USER)]
    assert store.state_hash() == before


def test_a_user_can_not_be_there_twice() -> None:
    assert why_not_storable(text_of(ANNA, ANNA)) == "a user is there twice"


def test_an_unknown_kind_of_record_is_not_skipped() -> None:
    with pytest.raises(UnknownField, match="unknown kind 'group'"):
        parse_settings(text_of(ANNA) + b'group {"name":"staff"}\n')


def test_the_previous_cluster_version_refuses_named_fields_as_its_release_does() -> None:
    store = new_store(cluster_version=LAST_CLUSTER_VERSION)
    assert run(store, begin_import(b"backup", 5), end_import(b"backup", text_of(ANNA)))[1] == Invalid(Reason.BAD_USER)


@pytest.mark.parametrize(
    ("lines", "result"),
    [
        (b"key anna \n", 0),
        (b"key ben %b\n" % (b"k" * 20), Invalid(Reason.NO_USER)),
        (b"key anna short\n", Invalid(Reason.BAD_KEY)),
        (b"old-key ben 5 secret\n", Invalid(Reason.NO_USER)),
        (b"user ben \n", Invalid(Reason.BAD_USER)),
    ],
)
def test_the_released_format_keeps_its_results(lines: bytes, result: object) -> None:
    store = new_store()
    assert run(store, begin_import(b"backup", 5), end_import(b"backup", b"user anna admin \n" + lines))[1] == result


def test_the_worst_text_that_folder_admins_can_store_fits_into_a_backup() -> None:
    """JSON escapes a byte that isn't UTF-8 with six characters, and one of a name with at most three."""
    user = evolve(ANNA, permissions=((b"read", b"\x80" * 10_000),))
    bucket = ConfiguredBucket("é".encode() * 500 + b"/", BucketSettings({"": ""}))
    prefix = "é".encode() * 52
    gaps = (Gap(*[Instant(VERSION_MAX, VERSION_MAX)] * 2),) * GAPS_MAX
    rule = KeepRule(prefix, RuleState.KEEPING, *[VERSION_MAX] * 2, gaps[0].end, VERSION_MAX)
    lifecycle = BucketLifecycle(prefix, LifecycleRule("", False, "", *[VERSION_MAX] * 6, True, VERSION_MAX))
    assert RULES_MAX * len(prefix) > 0.99 * RULE_TEXT_BYTES_MAX
    total_bytes = (
        len(text_of(user)) * USERS_BYTES_MAX / user.size_bytes
        + len(text_of(bucket)) * ALL_BUCKET_SETTINGS_BYTES_MAX / len(bucket.bucket + bucket.settings.encoded)
        + len(text_of(rule, RuleGaps(prefix, gaps), lifecycle)) * RULES_MAX
        + len(text_of(FileGaps(b"%20" * 1024, gaps))) * NAMES_WITH_GAPS_MAX
    )
    assert total_bytes < ALL_SETTINGS_BYTES_MAX
