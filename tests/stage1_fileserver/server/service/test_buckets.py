"""The settings of buckets, public files and tags, as the line protocol shows them."""

from __future__ import annotations

import json
import zlib

import pytest

from fileserver.model.access.users import GET, LIST
from fileserver.model.formats.released.rule_lines import parse_rule_lines
from fileserver.model.formats.settings import parse_settings
from fileserver.model.s3.buckets import BUCKET_SETTINGS_BYTES_MAX, NO_SETTINGS, TLS_ONLY, BucketSettings
from fileserver.protocol.reply_parser import ReplyParser
from fileserver.store.formats.snapshot import CHUNK_BYTES_MAX
from tests.support.fake_backend import Client, Server
from tests.support.protocol.sessions import DENIED, OK, ask, signed_in, user
from tests.support.store.commands import restored

pytestmark = [pytest.mark.full, pytest.mark.covered]

ATTRIBUTES = {"checksum-etag": "e", "content-type": "text/plain", "x-amz-tagging": "k=v"}
DOWNLOAD = BucketSettings({"policy": "text"}, ((GET, b"b/pub/"),))
BROWSE = BucketSettings(public=((LIST, b"b/p"), (GET, b"b/pub/")))
ONE_FILE = BucketSettings(public_files=(b"b/pub/", b"b/pub/a"))
NEVER_PUBLIC = [
    *(b"read b/private", b"stat b/private", b"read b/pub", b"read c/pub/a", b"read b/missing"),
    *(b"read b/pub/a 1", b"read b/pub/a @2", b"range b/pub/a 0 1 1", b"info b/pub/a 1", b"read b/pub/missing 0"),
    *(b"info-replaced b/pub/a", b"versions b/pub/a", b"version b/pub/a 1", b"all-versions 5 0 0 b/pub/ 9 b/pub/"),
    *(b"past 2 5 0 b/pub/ b/pub/", b"instant 2 0 1 b/pub/", b"rules b/pub/", b"bucket b/", b"entry 2"),
    b"net-versions 5 b/pub/ 9 b/pub/",
    *(b"watch 0 b/pub/", b"follow 0 b/pub/", b"log 1 9 b/pub/", b"dump b/pub/", b"export b/pub/"),
    *(b"list", b"list b/", b"dir", b"uploads 5 b/pub/", b"parts b/pub/a id 5", b"users"),
    *(b"delete b/pub/a", b"touch b/pub/a 5", b"tag b/pub/a * 0\r\n\r\n", b"copy b/pub/a b/pub/b"),
]


def with_content(line, content):
    return b"%b %d\r\n%b\r\n" % (line, len(content), content)


def set_bucket(client, settings, bucket=b"b/", checksum=b"*"):
    encoded = settings if isinstance(settings, bytes) else settings.encoded
    return ask(client, with_content(b"set-bucket %b %b" % (bucket, checksum), encoded))


def parsed(reply):
    parser = ReplyParser()
    parser.feed(reply)
    return [*iter(parser.next_item, None)]


def described(client, request):
    return json.loads(ask(client, request).splitlines()[1])


@pytest.fixture
def root():
    """An admin. Version 2 of ``b/pub/a`` has replaced version 1, which a rule keeps."""
    client = Client(Server())
    ask(client, b"keep 1 0 0 b/")
    for name in (b"b/pub/a", b"b/pub/a", b"b/private", b"c/pub/a"):
        ask(client, with_content(b"attributes", json.dumps(ATTRIBUTES).encode()) + with_content(b"write " + name, b"x"))
    assert (
        ask(client, user(b"add-user", b"root", b"admin") + b"auth root token-of-root\nremove-user anyone\n") == OK * 3
    )
    return client


def test_everybody_can_read_a_public_file_without_its_tags(root):
    stranger = Client(root.server)
    assert ask(stranger, b"read b/pub/a") == DENIED
    assert set_bucket(root, DOWNLOAD) == OK
    assert ask(stranger, b"read b/pub/a") == ask(stranger, b"read b/pub/a 2") == ask(root, b"read b/pub/a")
    assert described(stranger, b"info b/pub/a")["attributes"] == {"checksum-etag": "e", "content-type": "text/plain"}
    assert ask(stranger, b"read b/pub/missing") == b"ERR_FILE_NOT_FOUND\r\n"
    assert ask(stranger, b"list b/pub/") == ask(stranger, b"dir b/pub/") == DENIED
    assert set_bucket(root, NO_SETTINGS) == OK
    assert ask(stranger, b"read b/pub/a") == DENIED


def test_a_removed_user_is_denied_public_files_too(root):
    set_bucket(root, BROWSE)
    ask(root, user(b"add-user", b"anna", b"read c/"))
    anna = signed_in(root.server, b"anna")
    ask(root, b"remove-user anna")
    assert ask(anna, b"read b/pub/a") == ask(anna, b"list b/pub/") == DENIED


def test_a_single_public_file_is_no_prefix(root):
    assert set_bucket(root, ONE_FILE) == OK
    ask(root, with_content(b"write b/pub/ab", b"x") + user(b"add-user", b"anna", b"write mine/"))
    anna = signed_in(root.server, b"anna")
    assert ask(Client(root.server), b"read b/pub/a") == ask(root, b"read b/pub/a")
    assert ask(anna, b"copy b/pub/a mine/a").startswith(b"OK ")
    requests = b"read b/pub/ab", b"list b/pub/a", b"dir b/pub/", b"watch 0 b/pub/a", b"copy b/pub/ab mine/b"
    assert [request for request in requests if ask(anna, request) != DENIED] == []


def test_single_files_are_reported_in_a_form_that_released_clients_accept(root):
    set_bucket(root, ONE_FILE)
    rules = parse_rule_lines(ask(root, b"rules").split(b"\r\n")[1])
    assert rules.summarized_permissions() == [(b"get-file", b"b/pub/"), (b"get-file", b"b/pub/a")]


@pytest.mark.parametrize(
    ("readable", "expected"),
    [
        (b"b/", [b"b/pub/", b"b/x7f3", b"b/own/", b"b/own/a", b"b/y9c1"]),
        (b"b/p", [b"b/pub/"]),
        (b"b/pub/deep/", [b"b/pub/"]),
        (b"b/own/a", [b"b/own/a"]),
        (b"b/other/", []),
    ],
)
def test_rules_name_no_public_files_that_the_user_cannot_list(root, readable, expected):
    prefixes = (GET, b"b/pub/"), (GET, b"b/x7f3")
    set_bucket(root, BucketSettings(public=prefixes, public_files=(b"b/own/", b"b/own/a", b"b/y9c1")))
    ask(root, user(b"add-user", b"anna", b"read " + readable))
    rules = parse_rule_lines(ask(signed_in(root.server, b"anna"), b"rules").split(b"\r\n")[1])
    assert [name for _, name in rules.summarized_permissions()] == expected


def test_a_document_marks_a_bucket_that_requires_tls():
    assert BucketSettings.parse(BucketSettings({TLS_ONLY: ""}).encoded).requires_tls
    assert not DOWNLOAD.requires_tls


@pytest.mark.parametrize("settings", [BROWSE, ONE_FILE])
def test_a_policy_grants_no_more_than_it_says(root, settings):
    set_bucket(root, settings)
    stranger = Client(root.server)
    assert [request for request in NEVER_PUBLIC if ask(stranger, request) != DENIED] == []
    assert b"ERR_DENIED" in ask(stranger, b"begin\ncheck b/pub/a 2\ncommit\n")


def test_a_public_listing_has_only_what_s3_would_show(root):
    set_bucket(root, BROWSE)
    ask(root, user(b"add-user", b"anna", b"read b/pub/"))
    stranger, anna = Client(root.server), signed_in(root.server, b"anna")
    assert ask(stranger, b"list b/p") == ask(anna, b"list b/p") == ask(root, b"list b/p")
    assert described(stranger, b"dir b/pri")["attributes"] == {"checksum-etag": "e"}
    assert "x-amz-tagging" not in described(stranger, b"dir b/pub/")["attributes"]
    assert described(anna, b"dir b/pub/")["attributes"] == ATTRIBUTES
    assert ask(stranger, b"read b/private") == DENIED


def test_a_writer_can_copy_only_the_current_version_of_a_public_file(root):
    set_bucket(root, DOWNLOAD)
    ask(root, user(b"add-user", b"anna", b"write mine/"))
    anna = signed_in(root.server, b"anna")
    assert ask(anna, b"copy b/pub/a mine/a").startswith(b"OK ")
    assert "x-amz-tagging" not in described(anna, b"info mine/a")["attributes"]
    assert ask(anna, b"copy-version b/pub/a 1 mine/old") == b"ERR_FILE_NOT_FOUND\r\n"
    assert ask(anna, b"copy b/pub/missing mine/b") == b"ERR_FILE_NOT_FOUND\r\n"
    assert ask(anna, b"copy b/private mine/b") == DENIED


def test_readers_see_what_is_public_and_admins_the_documents(root):
    set_bucket(root, DOWNLOAD)
    set_bucket(root, BucketSettings({"cors": "rules"}), b"c/")
    ask(root, user(b"add-user", b"anna", b"write b/pub/", b"admin c/"))
    anna = signed_in(root.server, b"anna")
    assert parsed(ask(root, b"bucket b/")) == [DOWNLOAD]
    assert ask(anna, b"bucket b/") == ask(root, b"bucket b/pub/") == set_bucket(anna, NO_SETTINGS) == DENIED
    rules = parse_rule_lines(ask(anna, b"rules").split(b"\r\n")[1])
    assert rules.buckets == {b"b/": BucketSettings(public=DOWNLOAD.public)}


def test_a_change_does_not_undo_a_concurrent_one(root):
    assert set_bucket(root, DOWNLOAD, checksum=b"0") == OK
    assert set_bucket(root, BROWSE, checksum=b"0") == b"ERR_VERSION %d\r\n" % DOWNLOAD.checksum
    assert set_bucket(root, BROWSE, checksum=b"%d" % DOWNLOAD.checksum) == OK


@pytest.mark.parametrize(
    ("bucket", "encoded"),
    [
        *((bucket, b"") for bucket in (b"b", b"b/c/")),
        *((b"b/", each) for each in (b"[]", b"{", b'{"other":1}', b'{"documents":{"a":1}}', b'{"public":[1]}')),
        *((b"b/", b'{"public":[%b]}' % each) for each in (b'["read","b/"]', b'["get","c/"]', b'["get","b/ a"]')),
        *((b"b/", b'{"public_files":["%b"]}' % each) for each in (b"c/a", b"b/ a", b"", rb"b/\udcff")),
        (b"b/", b'{"documents":{"a":"%b"}}' % ("é" * 30_000).encode()),
    ],
    ids=lambda each: each[:30].decode("latin-1"),
)
def test_wrong_settings_change_nothing(root, bucket, encoded):
    before = root.backend.store.state_hash()
    assert set_bucket(root, encoded, bucket).startswith(b"ERR_CMD_ERR these aren't valid settings")
    assert root.backend.store.state_hash() == before


def test_all_settings_together_are_bounded_and_fit_into_snapshots(root):
    large = BucketSettings({"cors": "x" * (BUCKET_SETTINGS_BYTES_MAX - 100)})
    replies = [set_bucket(root, large, b"b%d/" % number) for number in range(65)]
    assert replies[:-1] == [OK] * 64
    assert b"remove those of unused buckets" in replies[-1]
    store = root.backend.store
    assert max(map(len, store.snapshot())) <= CHUNK_BYTES_MAX
    assert restored(store.snapshot()).state_hash() == store.state_hash()
    assert set_bucket(root, NO_SETTINGS, b"b0/") == set_bucket(root, large, b"b64/") == OK


def test_settings_are_in_backups(root):
    set_bucket(root, DOWNLOAD)
    text = next(each.settings for each in parsed(ask(root, b"salvage-all 12")) if getattr(each, "settings", b""))
    assert parse_settings(text).rule_set.buckets == {b"b/": DOWNLOAD}
    new = Client(Server())
    ask(new, b"import backup 5")
    assert ask(new, b"bucket b/").startswith(b"ERR_BUSY")
    assert ask(new, with_content(b"import-end backup", text)) == OK
    assert ask(Client(new.server), b"read b/pub/a") == b"ERR_FILE_NOT_FOUND\r\n"
    with pytest.raises(ValueError, match="their bucket"):
        parse_rule_lines(b"bucket c/ " + DOWNLOAD.encoded)


@pytest.mark.parametrize(("version", "number"), [(b"*", 2), (b"2", 2), (b"1", 1)])
def test_tags_change_nothing_else(root, version, number):
    def versions():
        return {each["version"]: each for each in map(json.loads, ask(root, b"versions b/pub/a").splitlines()[1:-1])}

    expected = versions()
    expected[number]["attributes"]["x-amz-tagging"] = "a=é"
    assert ask(root, with_content(b"tag b/pub/a " + version, "a=é".encode())) == b"OK %d\r\n" % number
    assert versions() == expected
    del expected[number]["attributes"]["x-amz-tagging"]
    ask(root, with_content(b"tag b/pub/a " + version, b""))
    assert versions() == expected
    assert restored(root.backend.store.snapshot()).state_hash() == root.backend.store.state_hash()


@pytest.mark.parametrize("version", [1, 2])
def test_a_check_notices_other_tags(root, version):
    def check(tags):
        return ask(root, b"check-tags b/pub/a %d %d" % (version, zlib.crc32(tags)))

    ask(root, with_content(b"tag b/pub/a %d" % version, b"a=1"))
    assert check(b"a=1").startswith(b"OK")
    assert check(b"a=2") == check(b"") == b"ERR_VERSION %d\r\n" % version
    assert ask(root, b"check-tags b/pub/a 3 0") == b"ERR_FILE_NOT_FOUND\r\n"


def test_wrong_tags_are_refused(root):
    for line in (b"tag b/pub/a 3", b"tag b/missing *"):
        assert ask(root, with_content(line, b"")) == b"ERR_FILE_NOT_FOUND\r\n"
    for tags in (b"\xff", b"x" * 8192):
        assert ask(root, with_content(b"tag b/pub/a *", tags)).startswith(b"ERR_CMD_ERR tags must be UTF-8")


def test_the_store_knows_which_buckets_require_tls(root):
    store = root.server.backend.store
    set_bucket(root, BucketSettings({TLS_ONLY: ""}))
    assert store.buckets.tls_only == restored(store.snapshot()).buckets.tls_only == {b"b/"}
    set_bucket(root, DOWNLOAD)
    assert not store.buckets.tls_only
