"""Locked retention in the line protocol: permissions, the audit log, previews, and what released clients get."""

from __future__ import annotations

import pytest

from fileserver.model.formats.listed_rules import parse_listed_lines
from fileserver.model.formats.released.rule_lines import parse_rule_lines
from fileserver.model.keeping.kept import NO_RULE_PROTECTION, Protection, RetentionMode, RuleProtection
from fileserver.protocol.details import parse_version
from tests.support.fake_backend import OPERATOR_TOKEN, Client
from tests.support.protocol.replies import content_of
from tests.support.protocol.sessions import DENIED, FUTURE_US, OK, ask
from tests.support.protocol.sessions import anna as anna  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import events as events  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import root as root  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.covered


def test_writers_add_protection_and_only_audited_admins_remove_it(anna: Client, root: Client, events: list) -> None:
    ask(root, b"keep 1 0 0 conf/")
    events.clear()
    assert ask(root, b"object-lock conf/ 0 0") == OK
    assert ask(anna, b"retain conf/b/c 3 1 %d 1" % FUTURE_US) == OK
    assert ask(anna, b"legal-hold conf/b/c 3 1") == OK
    version = parse_version(content_of(ask(anna, b"version conf/b/c 3")))
    assert version.protection == Protection(RetentionMode.GOVERNANCE, FUTURE_US, is_held=True)
    shortening = b"retain conf/b/c 3 1 %d 1" % (FUTURE_US - 1)
    for request in (b"legal-hold conf/b/c 3 0", shortening, b"delete-governed conf/b/c 3", b"delete-governed conf/a 2"):
        assert ask(anna, request) == DENIED
        assert ask(root, request) == OK
    permanent = [event for event, _ in events if event not in ("denied", "versions removed")]
    assert permanent == ["object lock set", "legal hold released", "governance bypassed", "governance bypassed"]


def test_only_the_operator_unlocks(root: Client, events: list) -> None:
    assert ask(root, b"lock-rule 1000000000 conf/") == OK
    assert ask(root, b"unlock-versions conf/").startswith(b"ERR_DENIED only the operator")
    ask(root, b"auth operator " + OPERATOR_TOKEN)
    assert ask(root, b"unlock-versions conf/") == OK
    recorded = [(event, each["user"], each["name"]) for event, each in events if "locked" in event]
    assert recorded == [("rule locked", "root", "conf/"), ("unlocked", "operator", "conf/")]


def test_released_programs_get_rules_but_no_backup_without_locks(root: Client) -> None:
    ask(root, b"keep 1 0 0 a/")
    ask(root, b"lock-rule 1000000000 conf/")
    assert len(parse_rule_lines(content_of(ask(root, b"rules"))).rules) == 2
    rules = parse_listed_lines(content_of(ask(root, b"rules-and-locks"))).rules
    assert [rule.protection for rule in rules] == [NO_RULE_PROTECTION, RuleProtection(is_locked=True)]
    assert b"use release 0.13.0 or later" in ask(root, b"salvage-all 11")
    assert b'"is_locked":true' in ask(root, b"salvage-all 12")


def test_a_preview_counts_and_changes_nothing(anna: Client, root: Client) -> None:
    ask(root, b"keep 1 0 0 conf/")
    ask(root, b"write conf/b/c 2\r\nxx\r\n" * 3)
    rules = ask(root, b"rules")
    assert ask(root, b"preview-keep 1 0 1 conf/b/") == b"REMOVALS 2 3\r\n"
    assert ask(root, b"preview-keep 1 0 3 conf/") == b"REMOVALS 0 0\r\n"
    assert ask(root, b"preview-keep 1 0 1") == b"REMOVALS 0 0\r\n"
    assert ask(anna, b"preview-keep 1 0 1 conf/b/") == DENIED
    assert ask(root, b"rules") == rules
    ask(root, b"lock-rule 1000000000 conf/")
    assert b"the rule for 'conf/' is locked" in ask(root, b"preview-keep 1 0 1 conf/b/")
