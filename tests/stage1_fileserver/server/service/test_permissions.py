"""What clients may do once there are users: every request of the line protocol."""

from __future__ import annotations

import json
from io import BytesIO

import pytest

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.access.users import OldSecret, User
from fileserver.model.commands import EndImport, Proposal, RequestId, SetUser
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import Invalid, Reason
from fileserver.model.formats.settings import settings_lines
from fileserver.model.quotas import Quota
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.protocol.grammar import GRAMMAR
from fileserver.server.service.access import describe_change
from fileserver.server.service.queries.streams import DUMPS_MAX
from fileserver.store.formats.batches import encode_batch
from tests.support.fake_backend import OPERATOR_TOKEN, SECOND_US, SESSION, Client, Server
from tests.support.protocol.samples import FILE_CHANGES, FOR_MOUNTS, REQUESTS, WITH_RULES, WITH_UPLOAD
from tests.support.protocol.sessions import DENIED, FILES, OK, SIGN_IN_FIRST, ask, signed_in, user
from tests.support.protocol.sessions import anna as anna  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import events as events  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import root as root  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.covered

WRONG_TOKEN = b"ERR_DENIED there is no such user, or the token is wrong\r\n"


OPEN_TO_ALL = {
    b"status",
    b"status-disk",
    b"rights",
    b"help",
    b"quit",
    b"client",
    b"auth",
    b"unwatch",
    b"progress",
    b"begin",
    b"commit",
    b"abort",
}
FOR_THE_GATEWAY = {
    b"get-key": b"get-key root",
    b"get-bucket": b"get-bucket conf/",
    b"locate": b"locate other 0 1 1",
    b"act-as": b"act-as root 1",
    b"continue-as": b"continue-as root 1",
    b"wrong-signature": b"wrong-signature root 127.0.0.1",
}


@pytest.mark.parametrize("command", FOR_THE_GATEWAY)
def test_not_even_admins_can_do_what_the_gateway_does(root: Client, command: bytes) -> None:
    stranger = Client(root.server)
    assert ask(root, FOR_THE_GATEWAY[command]) == ask(stranger, FOR_THE_GATEWAY[command]) == DENIED
    assert ask(stranger, b"read other") == DENIED
    assert ask(Client(Server()), FOR_THE_GATEWAY[command]) == DENIED


def test_the_requests_below_are_all_there_are() -> None:
    others = b"check", b"more", b"trailer", b"stop", b"members", b"quotas", b"put-object"
    others += (*FOR_MOUNTS, b"find", b"check-lease", b"locks")  # test_file_locks.py has the last three.
    others += (b"copy-records",)  # See test_standby.py.
    others += (b"accept-changes",)  # See test_copy_records.py.
    others += (b"join",)  # It needs a token: see test_joining.py.
    others += (b"resume-lease",)  # See test_lock_table.py.
    others += (b"unlock-versions",)  # Not even admins may: see test_locked_retention.py.
    others += (b"keep-receipt",)  # See test_receipts.py.
    others += (b"relay",)  # Relaying needs other servers: see test_one_address.py.
    assert {*REQUESTS, *FILE_CHANGES, *WITH_UPLOAD, *WITH_RULES, *OPEN_TO_ALL, *FOR_THE_GATEWAY, *others} == {*GRAMMAR}


@pytest.mark.full
@pytest.mark.parametrize("command", REQUESTS)
def test_other_files_are_out_of_reach(anna: Client, root: Client, command: bytes) -> None:
    before = root.backend.store.state_hash()
    stranger = Client(root.server)
    assert ask(stranger, REQUESTS[command]) == DENIED
    if command not in (b"users", b"secrets"):  # Everybody may see their own permissions.
        assert ask(anna, REQUESTS[command]) == DENIED
    assert root.backend.store.state_hash() == before
    assert DENIED not in ask(root, REQUESTS[command])


@pytest.mark.parametrize("command", FILE_CHANGES)
def test_both_names_need_a_permission(anna: Client, root: Client, command: bytes) -> None:
    before, request = root.backend.store.state_hash(), FILE_CHANGES[command]
    assert ask(anna, request).startswith(DENIED)
    assert root.backend.store.state_hash() == before
    assert ask(root, request).startswith(b"VALUE" if request.startswith(b"incr") else b"OK")


def test_a_put_has_the_permissions_of_its_transaction(anna: Client, root: Client) -> None:
    before = root.backend.store.state_hash()
    assert ask(anna, b"put-object conf/x 0\r\n\r\n") == DENIED.replace(b"\r", b" conf/x\r")
    assert ask(anna, b"put-object none/x 0\r\n\r\n") == DENIED.replace(b"\r", b" none/\r")
    assert root.backend.store.state_hash() == before
    assert ask(anna, b"put-object conf/b/x 0\r\n\r\n").startswith(b"OK")


@pytest.mark.parametrize("command", WITH_UPLOAD)
def test_an_upload_has_the_permissions_of_its_file(anna: Client, root: Client, command: bytes) -> None:
    for name in (b"conf/a", b"conf/b/c", b"conf2"):
        assert ask(root, b"upload-begin %b id\r\nupload-part %b id 1 0\r\n\r\n" % (name, name)) == b"OK\r\nOK 1\r\n"
    before = root.backend.store.state_hash()
    assert ask(anna, WITH_UPLOAD[command]) == DENIED
    assert root.backend.store.state_hash() == before
    assert [line.split()[0] for line in ask(anna, b"uploads 9").splitlines()[1:-1]] == [b"conf/a", b"conf/b/c"]
    assert ask(root, WITH_UPLOAD[command]).startswith(b"OK")


@pytest.mark.parametrize("command", WITH_RULES)
def test_kept_versions_need_their_permissions(anna: Client, root: Client, command: bytes) -> None:
    before = root.backend.store.state_hash()
    assert ask(anna, WITH_RULES[command]) == DENIED
    assert root.backend.store.state_hash() == before
    assert DENIED not in ask(root, WITH_RULES[command])


@pytest.mark.parametrize("command", FOR_MOUNTS)
def test_what_mounts_do_needs_permissions(
    anna: Client, root: Client, command: bytes, events: list[tuple[str, dict[str, str]]]
) -> None:
    before = root.backend.store.state_hash()
    assert ask(anna, FOR_MOUNTS[command]) == ask(Client(root.server), FOR_MOUNTS[command]) == DENIED
    assert root.backend.store.state_hash() == before
    assert [each["user"] for event, each in events if event == "denied"] == ["anna", ""]
    assert DENIED not in ask(root, FOR_MOUNTS[command])


def test_the_audit_log_has_what_can_destroy_versions(root: Client, events: list[tuple[str, dict[str, str]]]) -> None:
    for command in (b"keep", b"lifecycle", b"purge"):
        ask(root, WITH_RULES[command])
    recorded = [(event, each["name"]) for event, each in events[-4:]]
    assert recorded == [
        ("rule set", "conf/b/"),
        ("lifecycle set", "conf/"),
        ("versions purged", "conf/b/c"),
        ("versions removed", "conf/b/c"),
    ]


def test_only_successful_changes_are_recorded_and_only_once(anna: Client, root: Client, events: list) -> None:
    events.clear()
    assert ask(anna, b"remove-user root") == DENIED
    assert ask(root, b"remove-user nobody") != OK
    assert ask(root, b"once me 1 remove-user anna") == ask(root, b"once me 1 remove-user anna") == OK
    assert [event for event, _ in events] == ["denied", "user removed"]


def test_a_restore_is_recorded_without_secrets(root: Client) -> None:
    public = b"user read admin \nquota 1 2 a/"
    content = b"user read token salt hash\nkey read secret\nold-key read 5 secret\nold-token read 5 hash\n" + public
    command = EndImport(b"backup", content)
    assert describe_change(root.backend.store, Proposal((command,)), command)["settings"] == public.decode()


def test_a_restore_with_named_fields_is_recorded_without_secrets(root: Client) -> None:
    old = OldSecret(is_key=True, credential=3, deadline_us=5, secret=b"old-secret")
    user = User(b"read", 1, b"salt hash", ((b"admin", b""),), key_credential=2, key=KEY, old_secrets=(old,))
    content = b"".join(settings_lines(ClusterSettings([user], [Quota(b"a/", 1, 2)]), SUPPORTED_VERSION))
    command = EndImport(b"backup", content)
    recorded = describe_change(root.backend.store, Proposal((command,)), command)
    assert recorded["settings"] == "user read admin \nquota 1 2 a/"


@pytest.mark.parametrize("dump_format", [1, SUPPORTED_VERSION])
def test_a_restore_without_settings_is_recorded_as_one_of_files(root: Client, dump_format: int) -> None:
    command = EndImport(b"backup", b"".join(settings_lines(ClusterSettings(), dump_format)))
    assert describe_change(root.backend.store, Proposal((command,)), command)["event"] == "files restored"


def test_only_admins_see_texts_of_the_status_that_are_not_listed(root: Client, anna: Client, monkeypatch) -> None:
    status = {"role": "leader", "checkpoint": {"files": 1, "unreadable": "hr/private"}, "added_later": ["private"]}
    monkeypatch.setattr(root.backend, "status", lambda: status)
    public = {"role": "leader", "checkpoint": {"files": 1, "unreadable": "(hidden)"}, "added_later": ["(hidden)"]}
    seen = [json.loads(ask(each, b"status").split(b"\r\n")[1]) for each in (root, anna, Client(root.server))]
    assert seen == [status, public, public]


def test_the_audit_log_has_both_names(anna: Client, events: list[tuple[str, dict[str, str]]]) -> None:
    ask(anna, b"rename conf/b/c other")
    ask(anna, b"begin\r\ndelete conf/b/c\r\ncopy conf/a conf2\r\ncommit")
    denied = [(each["request"], each["name"], each["target"]) for event, each in events if event == "denied"]
    assert denied == [("rename", "conf/b/c", "other"), ("change", "conf/a", "conf2")]


@pytest.mark.parametrize("name", [b"conf", b"conf2", b"other", b"con", b"missing"])
def test_names_that_only_resemble_the_prefix(anna: Client, name: bytes) -> None:
    for request in (b"read %b", b"stat %b", b"read %b 1", b"range %b 0 1", b"delete %b"):
        assert ask(anna, request % name) == DENIED
    assert ask(anna, b"read conf/a") == b"CONTENTS 2 1 0\r\nx\r\n"
    assert ask(anna, b"read conf/missing") == b"ERR_FILE_NOT_FOUND\r\n"


def test_lists_have_what_may_be_read(anna: Client, root: Client) -> None:
    def names(client: Client, request: bytes) -> list[bytes]:
        return [line.split()[0] for line in ask(client, request).splitlines()[1:] if line]

    assert names(anna, b"list") == names(anna, b"list con") == [b"conf/a", b"conf/b/c"]
    assert names(anna, b"list conf/b") == [b"conf/b/c"]
    assert ask(root, user(b"change-user", b"anna", b"read conf/", b"read o", b"read conf2")) == OK
    anna = signed_in(anna.server, b"anna")
    assert names(anna, b"list") == [b"conf/a", b"conf/b/c", b"conf2", b"other"]
    assert names(anna, b"page 2 conf/b") == [b"conf/b/c", b"conf2"]
    assert [line.split()[2] for line in ask(anna, b"log").splitlines()[1:] if line] == [*FILES[1:]]
    dump = ask(anna, b"dump")
    assert dump.startswith(b"DUMP 5 4\r\n")
    assert b" conf\r\n" not in dump


def test_entries_of_files_that_may_be_read(anna: Client) -> None:
    assert ask(anna, b"entry 2") == b"ENTRY 2 write 1 conf/a\r\nx\r\n"
    assert ask(anna, b"entry 1") == ask(anna, b"entry 5") == DENIED


def test_a_transaction_needs_all_permissions(anna: Client, root: Client) -> None:
    begin = b"begin\r\nwrite conf/b/new 1\r\ny\r\n"
    assert ask(anna, begin + b"write other 1\r\ny\r\ncommit").endswith(DENIED[:-2] + b" other\r\n")
    assert ask(anna, begin + b"check other 5\r\ncommit").endswith(DENIED[:-2] + b" other\r\n")
    assert ask(root, b"read conf/b/new") == b"ERR_FILE_NOT_FOUND\r\n"
    assert ask(anna, begin + b"check conf/a 2\r\ncommit").endswith(b"OK 6\r\n")


def test_watches_show_what_may_be_read_and_end_with_the_permission(anna: Client, root: Client) -> None:
    assert ask(anna, b"watch 3") == b"WATCH 3\r\n"
    ask(root, b"write conf/a 1\r\ny\r\n")
    ask(root, b"write conf2 1\r\nz\r\n")
    assert anna.takes_all() == b"EVENT 6 write 1 0 root conf/a\r\ny\r\n"
    assert ask(root, b"remove-user anna") == OK
    ask(root, b"write conf/a 6\r\nsecret\r\n")
    assert anna.takes_all() == DENIED
    assert anna.conversation.output.is_closed


def test_a_subscription_ends_when_other_files_become_readable(anna: Client, root: Client) -> None:
    assert ask(anna, b"subscribe") == b"WATCH 5\r\n"
    assert ask(root, b"add-user anyone 10\r\nread other") == OK
    assert ask(anna, b"progress") == b"ERR_GONE 6\r\n"
    assert anna.conversation.output.is_closed


def test_a_user_who_is_removed_while_connected(anna: Client, root: Client) -> None:
    assert ask(anna, b"write conf/b/c 1\r\ny\r\n") == b"OK 6\r\n"
    anna.sends(b"write conf/b/c 1\r\nz\r\nread conf/a\r\n")
    late, anna.backend.batches = anna.backend.batches, []
    assert ask(root, b"remove-user anna") == OK
    anna.backend.batches = late
    assert anna.takes_all() == DENIED * 2
    assert ask(root, b"stat conf/b/c") == b"STAT 6 1 0\r\n"


def test_a_wrong_token_is_answered_late_and_leaves_the_connection_as_it_was(anna: Client, root: Client) -> None:
    client = signed_in(root.server, b"anna")
    for name, token in ((b"root", b"wrong"), (b"nobody", b"x"), (b"anyone", b""), (b"operator", b"x")):
        assert ask(client, b"auth %b %b\r\nread conf/a\r\nread other" % (name, token or b"-")) == b""
        root.service.tick()
        assert client.takes() == b""
        root.service.tick()
        assert client.takes_all() == WRONG_TOKEN + b"CONTENTS 2 1 0\r\nx\r\n" + DENIED
    assert ask(client, b"auth anna token-of-anna\r\nread conf/a") == OK + b"CONTENTS 2 1 0\r\nx\r\n"


@pytest.mark.parametrize(("cluster_version", "remembered"), [(3, 1), (4, 0)])
def test_a_malformed_change_of_a_stranger_is_not_remembered(cluster_version: int, remembered: int) -> None:
    root = Client(Server(cluster_version=cluster_version))
    for request in user(b"add-user", b"root", b"admin"), b"auth root token-of-root", b"remove-user anyone":
        assert ask(root, request) == OK
    malformed = Proposal((SetUser(b"eve", b"x", exists=False),), RequestId(b"c", 1))
    (result,) = root.backend.store.apply(0, SESSION, BytesIO(encode_batch([malformed], cluster_version)))
    assert result == Invalid(Reason.BAD_USER)
    assert len(root.backend.store.clients) == remembered


def test_strangers_get_little_memory(root: Client) -> None:
    stranger = Client(root.server)
    stranger.sends(b"write x 1000000\r\n" + b"x" * PIECE_BYTES)
    stranger.sends(b"x")
    assert stranger.takes_all() == SIGN_IN_FIRST
    assert stranger.conversation.output.is_closed


def test_only_an_admin_can_make_the_server_parse_the_settings_of_a_large_backup(anna: Client, root: Client) -> None:
    settings = b"x" * 2 * PIECE_BYTES
    line = b"import-end backup %d\r\n" % len(settings)
    anna.streams(line + settings[:-1])
    assert anna.takes_all() == DENIED
    root.streams(line + settings + b"\r\n")
    assert b"these aren't the users and quotas of a backup" in root.takes_all()


def test_signing_in_together_with_a_large_file(root: Client) -> None:
    client = Client(root.server)
    content = b"x" * 3 * PIECE_BYTES
    reply = ask(client, b"auth root token-of-root\r\nwrite x %d\r\n%b\r\nstat x" % (len(content), content))
    assert reply == b"OK\r\nOK 6\r\nSTAT 6 %d 0\r\n" % len(content)


def test_the_operator_can_always_sign_in(root: Client) -> None:
    client = Client(root.server)
    assert ask(client, b"auth operator %b\r\nwrite other 1\r\ny\r\n" % OPERATOR_TOKEN) == b"OK\r\nOK 6\r\n"
    assert ask(client, b"log 6").split()[-1] == b"operator"


def test_users_see_their_own_permissions_and_admins_all(anna: Client, root: Client) -> None:
    own = b"anna read conf/\nanna write conf/b/\nanna token\n"
    assert ask(anna, b"users") == b"USERS %d\r\n%b\r\n" % (len(own), own)
    everyone = own + b"root admin\nroot token\n"
    assert ask(root, b"users") == b"USERS %d\r\n%b\r\n" % (len(everyone), everyone)


def test_tokens_are_accepted_while_there_are_no_users() -> None:
    client = Client()
    assert ask(client, b"auth anna x\r\nwrite x 1\r\nx\r\n") == b"OK\r\nOK 1\r\n"


def test_only_admins_change_and_stop_servers(anna: Client) -> None:
    assert ask(anna, b"members 1 2\r\n{}\r\n") == DENIED
    assert ask(anna, b"leader 2") == DENIED
    assert ask(anna, b"compare now 5") == DENIED
    client = Client(anna.server)
    assert ask(client, b"stop") == DENIED
    assert ask(client, b"auth anna token-of-anna\r\nstop") == OK + DENIED
    assert ask(client, b"auth root token-of-root\r\nstop") == OK + OK


def test_sign_ins_refusals_and_changes_to_users_are_recorded(
    root: Client, events: list[tuple[str, dict[str, str]]]
) -> None:
    events.clear()
    client = Client(root.server)
    ask(client, user(b"add-user", b"eve", b"read"))
    ask(client, b"auth root token-of-root")
    ask(client, user(b"add-user", b"eve", b"read conf/"))
    ask(client, b"auth eve wrong")
    for _ in range(2):
        root.service.tick()
    ask(client, b"auth eve token-of-eve\r\nread other\r\nread conf/a\r\nwrite other 1\r\nx\r\n")
    ask(client, b"begin\r\nwrite other 1\r\nx\r\ncommit")
    ask(client, b"delete other")
    ask(root, b"remove-user eve")

    def event(what: str, user: str, **details: str) -> tuple[str, dict[str, str]]:
        return what, {"user": user, "address": "", **details}

    assert events == [
        event("denied", "", request="set user", name="eve"),
        event("signed in", "root"),
        event("user set", "root", name="eve", settings="read conf/", token="set"),
        event("sign-in failed", "eve"),
        event("signed in", "eve"),
        event("denied", "eve", request="read", name="other"),
        event("denied", "eve", request="write", name="other"),
        event("denied", "eve", request="change", name="other"),
        event("denied", "eve", request="delete", name="other"),
        event("user removed", "root", name="eve"),
    ]


def test_requests_per_second(anna: Client, root: Client) -> None:
    assert ask(root, b"change-user anna 10\r\nrequests 3\r\n") == OK
    busy = b"ERR_BUSY 1 anna may send 3 requests per second to each server\r\n"
    read = b"CONTENTS 2 1 0\r\nx\r\n"
    assert ask(anna, b"read conf/a\r\n" * 5) == read * 3 + busy * 2
    transaction = b"begin\r\nwrite conf/b/x 1\r\nx\r\ncommit\r\n"
    assert ask(anna, transaction) == b"OK\r\nQUEUED\r\n" + busy
    assert ask(root, b"read conf/a\r\n" * 5) == read * 5
    root.backend.now_us += 1_000_000
    assert ask(anna, transaction + b"read conf/a\r\n" * 3) == b"OK\r\nQUEUED\r\nOK 6\r\n" + read * 2 + busy


def test_quotas_are_listed_with_what_is_used(root: Client) -> None:
    assert ask(root, b"set-quota 100 3 conf/") == OK
    assert ask(root, b"quotas") == b"QUOTAS 16\r\n100 3 2 2 conf/\n\r\n"
    assert ask(root, b"set-quota 1000000000001 3").startswith(b"ERR_CMD_ERR a quota is at most")


# Users for backups

KEY = b"0123456789abcdef0123"


def backup_user(root: Client, level: bytes = b"backup") -> Client:
    assert ask(root, b"set-key root 20\r\n%b\r\n" % KEY) == OK
    assert ask(root, user(b"add-user", b"job", level)) == OK
    return signed_in(root.server, b"job")


@pytest.mark.parametrize("level", [b"backup", b"backup-keys"])
def test_a_backup_user_can_make_backups_and_nothing_else(root: Client, level: bytes) -> None:
    job = backup_user(root, level)
    assert ask(job, b"salvage-all 12") == ask(root, b"salvage-all 12")
    assert KEY not in ask(job, b"salvage-all 12")
    before = root.backend.store.state_hash()
    others = REQUESTS | FILE_CHANGES | WITH_UPLOAD | WITH_RULES | FOR_MOUNTS | FOR_THE_GATEWAY | {b"stop": b"stop"}
    allowed = {b"salvage-all", b"note-backup", b"users", b"secrets", b"entry"}
    for command in others.keys() - allowed:
        assert ask(job, others[command]).endswith(DENIED), command
    assert ask(job, user(b"change-user", b"job", b"admin")) == DENIED
    assert root.backend.store.state_hash() == before


def test_the_hash_in_a_backup_is_no_token(root: Client) -> None:
    hashed = hash_token(b"salt", b"token-of-root")
    assert hashed in ask(backup_user(root), b"salvage-all 12")
    assert not root.backend.store.users.sign_in(b"root", hashed)


def test_the_settings_for_a_comparison_contain_no_secret(root: Client) -> None:
    backup_user(root)
    reply = ask(root, b"backup-settings 10")
    assert b'user {"name":"root"' in reply
    assert KEY not in reply
    assert hash_token(b"salt", b"token-of-root") not in reply


def test_keys_need_their_own_permission(root: Client, events: list[tuple[str, dict[str, str]]]) -> None:
    job = backup_user(root)
    events.clear()
    assert ask(job, b"salvage-all 12 1") == DENIED
    assert KEY in ask(root, b"salvage-all 12 1")
    assert ask(root, b"change-user job 11\r\nbackup-keys\r\n") == OK
    assert KEY in ask(job, b"salvage-all 12 1")
    assert KEY not in ask(job, b"salvage-all 12")
    assert ask(job, b"note-backup") == OK
    assert [(event, details["user"]) for event, details in events] == [
        ("denied", "job"),
        ("backup with keys begun", "root"),
        ("user set", "root"),
        ("backup with keys begun", "job"),
        ("backup begun", "job"),
        ("backup completed", "job"),
    ]


def test_the_admin_of_a_folder_neither_makes_nor_takes_over_a_backup_user(root: Client) -> None:
    assert ask(root, user(b"add-user", b"job", b"read conf/", b"backup")) == OK
    assert ask(root, user(b"add-user", b"boss", b"admin conf/", b"read")) == OK
    boss = signed_in(root.server, b"boss")
    assert ask(boss, user(b"add-user", b"eve", b"backup")) == ask(boss, user(b"change-user", b"job")) == DENIED
    assert ask(boss, b"salvage-all 12") == ask(boss, b"note-backup") == DENIED
    assert ask(root, user(b"add-user", b"eve", b"backup conf/")).startswith(b"ERR_CMD_ERR these aren't the settings")


def test_released_clients_can_list_a_backup_user(root: Client) -> None:
    job = backup_user(root)
    assert ask(job, b"users") == b"USERS 10\r\njob token\n\r\n"
    assert ask(job, b"users 1") == b"USERS 35\r\njob backup\njob token\njob salt salt\n\r\n"


# Replaced tokens


def test_a_client_whose_token_was_replaced_is_told_so(anna: Client, root: Client) -> None:
    assert ask(anna, b"write other 1\r\nx\r\n") == DENIED
    assert ask(root, user(b"change-user", b"anna")) == OK
    for request in (b"read conf/a", b"list conf/", b"write conf/b/c 1\r\nx\r\n"):
        assert ask(anna, request) == WRONG_TOKEN
    assert ask(anna, b"begin\r\ndelete conf/b/c\r\ncommit\r\n").endswith(WRONG_TOKEN[:-2] + b" conf/b/c\r\n")


def test_a_token_in_the_place_of_the_user_is_not_audited(
    root: Client, events: list[tuple[str, dict[str, str]]]
) -> None:
    name = b"somebody-with-a-long-name"
    ask(root, user(b"add-user", name, b"read conf/"))
    events.clear()
    for given in (b"token-of-" + name, name, b"nobody"):
        ask(client := Client(root.server), b"auth %b %b" % (given, name))
        root.service.access.record_wrong_signature(client.conversation, given, b"")
    assert [details["user"] for _, details in events] == ["", "", name.decode(), name.decode(), "nobody", "nobody"]


def begin_long_dump(client: Client, request: bytes) -> None:
    """Ask for a dump, and read none of it."""
    client.sends(request + b"\r\n")
    client.server.complete_all()


@pytest.fixture
def many_files(root: Client) -> None:
    """More than a server sends before the client reads."""
    for number in range(40):
        ask(root, b"write conf/%d 100000\r\n%b\r\n" % (number, bytes(100_000)))
    ask(root, b"write conf/last 6\r\nsecret\r\n")


@pytest.mark.usefixtures("many_files", "anna")
def test_slow_dumps_of_a_folder_do_not_prevent_a_backup(root: Client) -> None:
    for _ in range(DUMPS_MAX):
        begin_long_dump(signed_in(root.server, b"anna"), b"dump conf/")
    assert ask(root, b"dump").startswith(b"ERR_BUSY")
    assert ask(root, b"salvage-all 12").endswith(b"END\r\n")


@pytest.mark.usefixtures("many_files")
@pytest.mark.parametrize(("permission", "dump"), [(b"read conf/", b"dump"), (b"backup", b"salvage-all 12")])
@pytest.mark.parametrize("change", ["removed", "restricted", "extended"])
def test_a_dump_ends_with_its_permission(root: Client, permission: bytes, dump: bytes, change: str) -> None:
    assert ask(root, user(b"add-user", b"eve", permission)) == OK
    begin_long_dump(eve := signed_in(root.server, b"eve"), dump)
    settings = b"read other" if change == "restricted" else permission + b"\nread "
    request = b"remove-user eve" if change == "removed" else b"change-user eve %d\r\n%b" % (len(settings), settings)
    assert ask(root, request) == OK
    received = eve.takes_all()
    assert (b"secret" in received) == received.endswith(b"END\r\n") == (change == "extended")
    assert (b"\r\nERR_DENIED" in received) == (change != "extended")


def test_amendments_end_with_the_permission(anna: Client, root: Client) -> None:
    assert ask(anna, b"replicate * conf/").startswith(b"WATCH")
    ask(root, b"touch conf/a 5")
    ask(root, b"remove-user anna")
    ask(root, b"delete conf/a")
    assert anna.takes().startswith(b"ERR_DENIED")


@pytest.mark.parametrize("query", [b"list conf/", b"dump conf/"])
def test_a_listing_that_has_waited_needs_its_permission_afterwards(root: Client, anna: Client, query: bytes) -> None:
    ask(root, b"write conf/token 1 10\r\nx\r\n")
    root.backend.now_us += 10 * SECOND_US
    assert ask(anna, query) == b""
    assert ask(root, b"remove-user anna") == OK
    ask(root, b"write conf/secret 1\r\nx\r\n")
    root.backend.tick()
    assert anna.takes_all().startswith(b"ERR_DENIED")
