"""Whoever fills the servers mustn't keep an admin from taking access away."""

import pytest

from fileserver.model.errors import NotApplied, Reason
from tests.support.fake_backend import OPERATOR_TOKEN, Client


def with_content(line, content):
    return b"%b %d\r\n%b\r\n" % (line, len(content), content)


ENDINGS = {
    "change": with_content(b"change-user anna", b"read a/"),
    "token": with_content(b"change-user anna", b"token salt " + b"0" * 64),
    "key": with_content(b"set-key anna", b""),
    "overlap": with_content(b"replace-secret anna 1 60", b"k" * 20),
    "quota": b"set-quota 1 1 a/\r\n",
    "revoke": b"revoke-secrets anna\r\n",
    "remove": b"remove-user anna\r\n",
}


@pytest.mark.parametrize("reason", [Reason.DISK_FULL, Reason.MEMORY_FULL], ids=["disk", "memory"])
@pytest.mark.parametrize("ending", ENDINGS.values(), ids=ENDINGS)
def test_a_full_server_lets_an_admin_restrict_a_user(ending, reason):
    admin = Client()
    assert admin.asks(b"auth operator %b\r\n" % OPERATOR_TOKEN) == b"OK\r\n"
    for name, permission in ((b"root", b"admin "), (b"anna", b"write a/")):
        assert admin.asks(with_content(b"add-user " + name, permission)) == b"OK\r\n"
    admin.backend.refused = NotApplied(reason)
    assert admin.asks(with_content(b"write a/more", b"x")).startswith(b"ERR_")
    assert admin.asks(ending) == b"OK\r\n"


def test_the_reports_of_a_standby_leave_the_last_space_to_the_admin():
    report = b"note-standby far:8080 id 0 0 0\r\n"
    admin = Client()
    assert admin.asks(b"auth operator %b\r\n" % OPERATOR_TOKEN) == b"OK\r\n"
    assert admin.asks(report) == b"OK\r\n"
    admin.backend.refused = NotApplied(Reason.DISK_FULL)
    assert admin.asks(report).startswith(b"ERR_INTERNAL not applied: no room")


def test_a_full_disk_refuses_a_webhooks_reports_but_lets_it_begin_and_end():
    key = b"a" * 32
    admin = Client()
    assert admin.asks(b"auth operator %b\r\n" % OPERATOR_TOKEN) == b"OK\r\n"
    admin.backend.refused = NotApplied(Reason.DISK_FULL)
    assert admin.asks(b"set-webhook %b 1 0 1 b/\r\n" % key) == b"OK\r\n"
    assert admin.asks(b"note-webhook %b 1 1 0 0 b/\r\n" % key).startswith(b"ERR_INTERNAL not applied: no room")
    assert admin.asks(b"retire-webhook %b b/\r\n" % key[:12]) == b"OK\r\n"
