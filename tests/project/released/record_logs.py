"""Record what the store of a checkout does with random logs, for test_logs.py. See docs/development/releases.md.

The argument is the file to write. For each log it has the batches with their cluster versions, times, results and
state hashes, and a snapshot of the final state. The commands follow from their declarations. They name the same few
files, and mostly refer to versions that exist, so that they overwrite each other's files, and both succeed and get
refused. A value that the store treats specially doesn't follow from any declaration, so add it to the tables below.

The imports follow today's layout, so for an older release, use the script as of the commit that added its record.
"""

# ruff: noqa: PLC0415 - each kind of log imports only what it needs

from __future__ import annotations

import lzma
import sys
from importlib import import_module
from io import BytesIO
from pathlib import Path
from random import Random

import attrs
import cbor2

LOGS, BATCHES = 12, 100
"""For the logs with all commands."""
SECOND_US = 1_000_000
DAY_US = 24 * 3600 * SECOND_US
BY_PREFIX_FILES_MAX = 5000
DATE_US = 1_800_000_000 * SECOND_US
NAMES = b"a", b"b", b"d/", b"d/a", b"d/b", b"frozen/a"
PREFIXES = b"", b"a", b"d/", b"e/", b"frozen/"
CONTENTS = b"", b"7", b"41", b"some text", b"medium " * 700
PIECE = b"large..." * (16 << 10)
USERS = b"root", b"anna", b"anyone", "\N{CYRILLIC SMALL LETTER A}nna".encode()
SETTINGS = b"admin ", b"write d/\nread ", b"admin d/", b"backup", b"nonsense", b"no-permissions"
TOKENS = tuple(b"salt %064d" % number for number in range(40))
DOMAIN = b'{"name":"a.test","hosts":["*.test"],"expires_us":5,"fingerprint":"f","chain":"c","key":"k"}'
HOSTS = tuple(b"%d.test" % number for number in range(20))
"""More public names than a cluster holds."""
DOMAINS = tuple(DOMAIN.replace(b"a.test", host) for host in HOSTS)
RESTORED_DOMAINS = b'records 0\ndomain %b\ndomain %b\nadmissions {"members_restricted":true}\n' % DOMAINS[:2]
RESTORED_SECRETS = (
    b"records 0\n"
    b'user {"name":"root","credential":1,"token":"%b","permissions":[["admin",""]],"awaits_key":true}\n'
    b'revoked {"name":"anna","hashes":["%b"]}\n'
    b"domain %b\n"
) % (*TOKENS[:2], DOMAIN)
RESTORED_USERS = b"user root admin \nuser root token salt %064d\nuser anyone write \nrows 0 dates root 5\n" % 0
RESTORED_SETTINGS = (
    b"",
    b"quota 0 3 d/\n",
    RESTORED_USERS,
    b'records 0\nquota {"prefix":"d/","bytes_max":0,"files_max":3}\n',
)
SPECIAL_CONTENTS = {
    "set user": SETTINGS,
    "set key": (b"k" * 16, b""),
    "add key": (b"k" * 16, b"l" * 16),
    "replace secret": (b"m" * 16, b"salt " + b"0" * 64),
    "lifecycle": (
        b'{"id":"x","date_us":1}',
        b'{"id":"x","days":1,"abort_days":1}',
        b'{"id":"x","days":2,"noncurrent_days":1,"expires_markers":true}',
        b"",
        b"nonsense",
    ),
    "set-bucket": (
        b'{"documents":{"cors":"x"},"public":[["get","d/a"]]}',
        b'{"public_files":["d/a"]}',
        b"",
        b"nonsense",
    ),
    "set domain": (DOMAIN, b'{"name":"b.test"}', b'{"name":"127.0.0.1"}', b"", b"nonsense"),
    "tag": (b"k=v", b"k=w", b""),
    "lock": (b"s0-5,x7-8", b"x0-9", b"c4-5", b""),
    "upload-complete": (b"1", b"1", b"1 2"),
    "upload": (b"piece", PIECE),
}
"""By the command's title."""
WEBHOOK_KEYS = b"a" * 32, b"b" * 32, b"a" * 12 + b"c" * 20
"""The last one has the id of the first."""
OWNED = ("gid", "8"), ("mode", "0100600"), ("uid", "7")
LOCKED = (("quintet-lock", "1"),)
COUNTERS = b"7", b" -3\n", b"+007", b"%d" % (2**63 - 1), b"%d" % -(2**63), b"%d" % 2**63, b"1.5", b"", b"1".ljust(5000)
FIELDS = {
    "exptime": (0, 0, 0, 2, 900),
    "attributes": (
        *[()] * 2,
        (("k", "v"),),
        (("k", "v" * 8000),),
        OWNED,
        (("checksum-md5", "x"), ("mtime", "5")),
        (("mtime", "6"),),
        LOCKED,
    ),
    "size_max": (1 << 20, 1 << 20, 1 << 20, 8),
    "upload": (b"id",),
    "lease": (b"one", b"one", b"two"),
    "former": (b"one", b"two"),
    "seconds": (60, 60, 3, 0),
    "amount": (b"+5", b"-50"),
    "amount: int": (1, 1, -1, 0, -50, 2**63 - 1, -(2**63)),
    "state": (1, 1, 1, 2, 0),
    "age_us": (-1, 0, 3 * SECOND_US),
    "versions": (-1, 0, 2),
    "bytes_max": (0, 0, 6000, 1 << 20),
    "files_max": (0, 0, 2),
    "if_checksum": (-1, 0),
    "number": (1, 1, 2),
    "revision": (99, 99, 0),
    "staging": (1, 2),
    "keep_seconds": (0, 5),
    "size": (0, 3, 5000, len(PIECE)),
    "twin": (b"", b"a"),
    "details": (
        b"18,1,1,1,2,2,0,1,anna",
        b'{"flags":18,"id":1,"since":1,"until":2,"size":1,"ttl_seconds":9}',
        b'{"flags":18,"id":2,"since":2,"until":3,"size":1,"content_id":1}',
        b"nonsense",
    ),
    "origin": (b"", b'{"identity":1}', b'{"identity":1,"renamed_us":5}', b'{"is_lock":true}', b"nonsense"),
    "until_us": (0, DATE_US + 30 * SECOND_US, DATE_US + 5 * DAY_US, DATE_US + 50 * DAY_US),
    "address": (b"standby:8080", b"other:8080"),
    "cluster_id": (b"one", b"two"),
    "source_id": (*[b"one"] * 4, b"two", b""),
    "tick": (0, DATE_US + 50 * SECOND_US, DATE_US + DAY_US, DATE_US + DAY_US),
    "transactions": (0, 0, 1, 99),
    "ranges": (b"\1" + bytes(11) + b"\2\0\0\0",),
    "sources": (bytes(32),),
    "key: bytes": (*WEBHOOK_KEYS, *WEBHOOK_KEYS, b"nonsense"),
    "id: bytes": (*(key[:12] for key in WEBHOOK_KEYS), b"nonsense"),
    "epoch": (1, 1, 1, 2, -1),
    "lag_us": (0, 0, 5 * SECOND_US),
}
"""By name, or by name and type if commands differ. The values of other fields follow from their types."""
VERSION_FIELDS = "version", "if_version", "identity", "id", "at", "first_version", "last_version", "twin_version"
FREQUENT = "write", "append", "cas", "upload", "upload-begin", "upload-part", "lease", "incr", "check"


@attrs.frozen
class Theme:
    """Few commands, which therefore meet often."""

    titles: tuple[str, ...] = ()
    """All commands if empty."""
    step_seconds: int = 1
    has_rule: bool = False
    is_upgraded: bool = False
    """Whether the log begins in the previous cluster version."""
    has_many_files: bool = False
    overflows_copy_record: bool = False
    is_restored: bool = False
    restored_settings: tuple[bytes, ...] = RESTORED_SETTINGS
    has_users: bool = False
    has_object_lock: bool = False
    keyed_share: float = 0.03
    """The share of proposals with an idempotency key."""
    fields: dict[str, tuple] = attrs.Factory(dict)
    """Replaces entries of `FIELDS`."""


_COUNTING = Theme(("write", "incr", "incr", "touch", "cas", "delete"), fields={"content": COUNTERS})
_REVERTING_EXPIRING_FILES = Theme(
    ("write", "delete", "revert", "revert-all", "copy", "delete-version"),
    has_rule=True,
    fields={"name": (b"a", b"b"), "exptime": (0, 1, 2, 900), "attributes": (*[()] * 5, LOCKED)},
)
_OBJECT_LOCK = Theme(
    ("write", "delete", "object-lock", "protect", "retain", "retain", "legal-hold", "delete-version", "purge"),
    step_seconds=5 * 3600,
    has_object_lock=True,
    fields={"name": (b"d/a", b"d/b"), "exptime": (0,), "attributes": ((),)},
)
_LOCKED_RULES = Theme(("write", "write", "delete", "lock-rule", "keep", "purge", "remove due versions", "unlock"))
_ATOMIC_SAVES = Theme(
    ("write", "write", "rename", "rename", "touch", "keep", "revert-all", "remove due versions"),
    has_rule=True,
    fields={"name": (b"a", b"b", b"d/a"), "state": (1,), "attributes": ((),)},
)
_RESTORED = Theme(
    ("write", "revert", "purge"),
    is_restored=True,
    fields={"content": (b"7",), "exptime": (0,), "details": FIELDS["details"][:-1], "origin": FIELDS["origin"][:-1]},
)
COPY_TITLES = "track changes", "accept changes", "copy step"
_COPYING = Theme((*COPY_TITLES, *COPY_TITLES, "write", "delete", "touch", "tag", "rename"))
_CHANGING_LOCKS = Theme(
    ("write", "write", "cas", "touch", "append", "patch", "copy", "rename", "set-attributes", "tag", "revert"),
    has_rule=True,
    fields={"name": (b"a", b"b"), "exptime": (0, 900, 900), "attributes": ((), LOCKED, LOCKED)},
)
_REVERTING_UNDER_QUOTAS = Theme(
    ("write", "delete", "revert", "revert", "revert-all", "rename", "purge", "set quota"),
    has_rule=True,
    fields={
        "name": (b"d/a", b"d/b"),
        "content": CONTENTS[-2:],
        "exptime": (0,),
        "attributes": ((),),
        "bytes_max": (20_000, 60_000),
        "files_max": (0,),
    },
)
_APPENDING_AND_PATCHING = Theme(
    ("append", "patch"),
    fields={"name": (b"log",), "content": (b"7", b"medium " * 3000), "exptime": (0,), "size_max": (1 << 30,)},
)
_REVOKING = Theme(
    ("set user", "remove user", "set key", "add key", *["replace secret"] * 3, "revoke secrets", "set domain"),
    has_users=True,
)
_NAMING = Theme((*["set domain"] * 8, "remove domain"), fields={"name": HOSTS, "content": DOMAINS})
_WEBHOOKS = Theme(("write", "set webhook", "note webhook", "note webhook", "retire webhook"))
_SEALING_SMALL_FILES = Theme(
    ("write", "write", "seal", "seal", "append", "copy", "rename", "delete", "revert", "touch"),
    has_rule=True,
    fields={
        "name": (b"a", b"b"),
        "content": (b"7", b"small " * 170, b"small " * 171, b"four" * 1024, b"7".ljust(2000)),
    },
)
_KEEPING_OWNERS = Theme(
    ("write", "write", "cas", "copy", "rename", "revert", "delete"),
    has_rule=True,
    fields={"name": (b"a", b"b"), "attributes": ((), (), OWNED, (("mode", "0120777"),), (("uid", "9"),))},
)
THEMES = (
    Theme(("write", "delete", "revert-all"), has_rule=True, fields={"attributes": ((), LOCKED), "exptime": (0, 900)}),
    Theme(("write",), fields={"attributes": ((), OWNED)}),
    *[Theme(("write", "write", "append", "set-attributes", "delete", "revert-all", "revert"), has_rule=True)] * 2,
    *[Theme(("write", "upload-begin", "lifecycle", *["remove what is due"] * 6), 5 * 3600, has_rule=True)] * 2,
    Theme(("append", "delete"), step_seconds=600),
    *[Theme(("upload", "upload", "write", "append", "delete", "set quota", "copy", "truncate"), is_upgraded=True)] * 2,
    Theme(("delete-all", "rename-all"), has_many_files=True),
    Theme(("write", "delete", "keep", "remove due versions"), 5 * 3600, has_rule=True, fields={"name": (b"a", b"b")}),
    Theme(
        ("write", "lifecycle", *["remove what is due"] * 4),
        5 * 3600,
        fields={"name": (b"d/a", b"d/b"), "attributes": (LOCKED,), "exptime": (0, 1 << 20), "upload": (b"",)},
    ),
    Theme(("write", "lease", "lock", "lock", "revert-all"), has_rule=True, fields={"name": (b"a", b"a-wal")}),
    Theme(("set user", "remove user", "replace secret", "revoke secrets")),
    Theme(("write", "upload-begin", "upload-part", "upload-copy", "upload-complete")),
    *[_COUNTING] * 2,
    *[_REVERTING_EXPIRING_FILES] * 3,
    attrs.evolve(_REVERTING_EXPIRING_FILES, is_upgraded=True),
    Theme(
        ("write", "delete", "delete", "revert", "delete-version"),
        has_rule=True,
        fields={"name": (b"a",), "exptime": (900,), "attributes": ((), LOCKED)},
    ),
    Theme(("write", "revert-all"), step_seconds=2, has_rule=True, fields={"exptime": (0, 1, 3), "attributes": ((),)}),
    *[_OBJECT_LOCK, _LOCKED_RULES, _ATOMIC_SAVES] * 2,
    attrs.evolve(_OBJECT_LOCK, titles=(*_OBJECT_LOCK.titles, "lifecycle", "remove what is due", "unlock")),
    Theme(("write", "incr", "delete", "keep receipt"), step_seconds=600, keyed_share=0.8, fields={"content": COUNTERS}),
    Theme(("write", "note standby", "note standby", "retire standby")),
    Theme(("write", "rename-all", "check")),
    Theme(("set user", "set key", "add key")),
    *[_RESTORED] * 2,
    *(
        attrs.evolve(theme, is_upgraded=is_upgraded)
        for theme in (_COPYING, _CHANGING_LOCKS, _REVERTING_UNDER_QUOTAS, _APPENDING_AND_PATCHING, _REVOKING)
        for is_upgraded in (False, True)
    ),
    attrs.evolve(_OBJECT_LOCK, is_upgraded=True),
    attrs.evolve(_LOCKED_RULES, is_upgraded=True, step_seconds=5 * 3600),
    attrs.evolve(_COPYING, has_users=True),
    attrs.evolve(_RESTORED, titles=_COPYING.titles, restored_settings=(b"",)),
    attrs.evolve(_RESTORED, titles=("write", "note backup"), restored_settings=(RESTORED_SECRETS,)),
    Theme(("replace secret",), has_users=True, fields={"content": TOKENS, "is_key": (False,)}),
    Theme(("write", "delete"), has_many_files=True, overflows_copy_record=True),
    attrs.evolve(_COPYING, has_many_files=True, overflows_copy_record=True),
    _NAMING,
    attrs.evolve(_NAMING, is_upgraded=True),
    attrs.evolve(_NAMING, is_restored=True, restored_settings=(RESTORED_DOMAINS,)),
    Theme(("restrict members", "restrict members", "revoke invitations", "set user"), has_users=True),
    _WEBHOOKS,
    attrs.evolve(_WEBHOOKS, titles=(*_WEBHOOKS.titles, "set user", "remove user"), has_users=True),
    *(
        attrs.evolve(theme, is_upgraded=is_upgraded)
        for theme in (_SEALING_SMALL_FILES, _KEEPING_OWNERS)
        for is_upgraded in (False, True)
    ),
    Theme(("lifecycle",)),
    attrs.evolve(_CHANGING_LOCKS, titles=(*_CHANGING_LOCKS.titles, "delete", "delete-all", "rename-all", "check")),
)


class Declared:
    """Makes the batches of a release that declares its commands."""

    def __init__(self, store, random, has_users, theme):
        from fileserver.model import commands
        from fileserver.model.access.users import Author
        from fileserver.model.versions import SUPPORTED_VERSION

        store.upgrade(SUPPORTED_VERSION - theme.is_upgraded)
        self.store, self.random, self.model, self.number = store, random, commands, 0
        self.has_users, self.theme, self.last_version = has_users, theme, SUPPORTED_VERSION
        self.authors = None, Author(b"tom"), Author(b"anna", -1), *[Author(b"root", -1)] * 3
        titles = {kind: declared.title for kind, declared in commands.DECLARATIONS.items()}
        self.imports = [kind for kind, title in titles.items() if title == "import"]
        left_out = () if has_users else ("set user", "remove user")
        self.kinds = [kind for kind, title in titles.items() if title not in left_out]
        self.kinds += [kind for kind, title in titles.items() if title in FREQUENT] * 2
        self.kinds = [kind for each in theme.titles for kind, title in titles.items() if title == each] or self.kinds

    def batch(self, step, is_import):
        from fileserver.store.formats.batches import encode_batch

        model, random, theme = self.model, self.random, self.theme
        if theme.is_upgraded and step == BATCHES // 2:
            self.store.upgrade(self.last_version)
        if is_import and step < 6:
            kinds = {0: [model.BeginImport], 5: [model.EndImport]}.get(step, [*self.imports, model.Write])
            commands = [self.command(kind) for kind in kinds if step in (0, 5) or kind is not model.EndImport]
            proposals = [model.Proposal((each,)) for each in commands]
        elif self.has_users and step in (0, BATCHES // 2):
            added = [model.SetUser(name, settings, False) for name, settings in zip(USERS, SETTINGS[:2], strict=False)]
            commands = [model.RemoveUser(b"anyone")] if step else added
            proposals = [model.Proposal((each,), author=self.authors[-1]) for each in commands]
        elif step % 40 == 6 and hasattr(model, "SetRule") and (theme.has_rule or random.random() < 0.5):
            proposals = [model.Proposal((model.SetRule(b"", 1),), author=self.authors[-1])]
        elif theme.has_object_lock and step % 10 == 0 and hasattr(model, "SetObjectLock"):
            proposals = [model.Proposal((each,)) for each in (model.SetRule(b"d/", 1), model.SetObjectLock(b"d/"))]
        elif theme.has_many_files and step < 4:  # One file too many, and then exactly the limit.
            proposals = [model.Proposal((each,)) for each in self.many_files(step)]
        elif random.random() < 0.15:  # Runs of plain writes have a format and a shortcut of their own.
            proposals = [model.Proposal((model.Write(name, b"plain"),)) for name in random.choices(NAMES, k=3)]
        else:
            proposals = [self.proposal() for _ in range(4)]
        proposals = [each for each in proposals if all(map(self.is_known, each.commands))]
        date_us = DATE_US + step * theme.step_seconds * SECOND_US
        return encode_batch(proposals or [self.plain_write()], self.store.cluster_version, date_us=date_us)

    def is_known(self, command):
        return self.model.DECLARATIONS[type(command)].since <= self.store.cluster_version

    def plain_write(self):
        return self.model.Proposal((self.model.Write(b"a", b"plain"),))

    def many_files(self, step):
        model = self.model
        if step == 0:
            writes = [model.Write(b"many/%d" % number, b"") for number in range(BY_PREFIX_FILES_MAX + 1)]
            is_tracked = self.theme.overflows_copy_record and hasattr(model, "TrackChanges")
            return [model.TrackChanges(b""), *writes] if is_tracked else writes
        return [[model.DeleteAll(b"many/")], [model.Delete(b"many/0")], [model.DeleteAll(b"many/")]][step - 1]

    def proposal(self):
        model, random = self.model, self.random
        is_transaction = random.random() < 0.15 and not self.theme.titles
        kinds = model.TransactionCommand.__args__ if is_transaction else self.kinds
        commands = tuple(map(self.command, random.choices(kinds, k=1 + is_transaction)))
        title = model.DECLARATIONS[type(commands[0])].title
        if title == "protect":
            commands, is_transaction = (commands[0], model.Write(commands[0].name, b"protected")), True
        if title == "copy step":
            commands, is_transaction = (commands[0], model.Write(commands[0].name + b"a", b"copied")), True
        once = staged = None
        if random.random() < 0.15 and self.store.cluster_version > 1:  # Version 1 can't combine it with flags.
            self.number += 1
            once = model.RequestId(b"job", max(self.number - random.choice((0, 0, 0, 1, 2)), 1))
        if self.store.cluster_version >= 8 and random.random() < self.theme.keyed_share:
            once = model.KeyedId(b"%032d" % random.randrange(5), 0, random.choice((b"first", b"second")))
        if not is_transaction and type(commands[0]) in (model.Write, model.Append) and random.random() < 0.3:
            commands = (attrs.evolve(commands[0], content=b""),)
            staged = (getattr(model, "Staged", None) or model.Upload)(random.choice(FIELDS["staging"]), ())
        author = random.choice(self.authors)
        if title == "unlock" and random.random() < 0.3:
            from fileserver.model.access.users import BY_SERVER, OPERATOR, Author

            author = Author(OPERATOR, BY_SERVER)
        proposal = model.Proposal(commands, once, is_transaction, author, staged)
        if hasattr(proposal, "keeps_access"):
            proposal.keeps_access = random.random() < 0.3
        return proposal

    def command(self, kind):
        values = {}
        for field in attrs.fields(kind):
            values[field.name] = self.random.choice(self.choices(kind, field, values.get("name", b"")))
        return kind(**values)

    def names(self, title, field):
        if title.endswith((" user", " key", " secret")):
            return USERS[1:]
        if title == "revoke secrets":
            return b"", *USERS[1:]
        if title == "incr":  # Prefer files that are short enough to be numbers.
            return [each for each in NAMES if (file := self.store.lookup(each)) and file.size < 3] * 4 + [*NAMES]
        if title in COPY_TITLES and field.name == "name":
            return b"", b"d/", b"d/", b"d/a"
        if title in ("lifecycle", "set-bucket", "object-lock"):
            return (b"d/",)
        if title.endswith(" webhook"):
            return b"d/", b"d/", b"d/", b""
        if title.endswith(("-all", " standby")) or title in ("keep", "lock-rule", "unlock", "lease", "set quota"):
            return PREFIXES
        return self.theme.fields.get("name", NAMES)

    def choices(self, kind, field, name):
        title, model = self.model.DECLARATIONS[kind].title, self.model
        if kind in (model.BeginImport, model.EndImport):
            return {"name": (b"backup",), "last_version": (9,), "content": self.theme.restored_settings}[field.name]
        if title == "import" and field.name == "version":
            return range(1, 11)
        if field.type == "Name":
            return self.names(title, field)
        if title == "remove due versions":
            recent = range(self.store.version)[-200:]
            lines = [b"%b %d\n" % (self.random.choice(NAMES[:2]), each) for each in recent]
            return b"".join(lines), b"".join(lines[::3]), b"a nonsense"
        if title == "upload" and field.name in ("upload", "target"):  # Release 0.3.0 calls a staging an upload.
            return FIELDS["staging"]
        if field.name == "attributes" and self.store.cluster_version == 1:
            return ((),)
        if field.name in self.theme.fields:
            return self.theme.fields[field.name]
        if field.name == "content":
            return SPECIAL_CONTENTS.get(title, CONTENTS)
        if field.name in VERSION_FIELDS and field.type != "bytes":
            file = self.store.lookup(name)
            absent = self.store.version if title == "delete-version" else 0  # The last change may be its tombstone.
            current = (getattr(file, "identity", 0) if field.name == "identity" else file.version) if file else absent
            special = (-1, -1, 0) if field.name == "if_version" or title in ("purge", "tag", "unseal") else ()
            return current, current, max(self.store.version - self.random.randrange(12), 0), *special
        listed = FIELDS.get(f"{field.name}: {field.type}") or FIELDS.get(field.name)
        return listed or {"int": (0, 1, 2), "bool": (False, True), "bytes": (b"word",)}[field.type]


class Numbered:
    """Makes the batches of releases 0.1.0 and 0.2.0, whose commands are rows of five fields."""

    def __init__(self, store, random, has_users, _theme):
        self.store, self.random, self.has_users = store, random, has_users
        self.is_first = type(store).__module__ == "fileserver.store"

    def batch(self, step, is_import):
        encoder = import_module("fileserver.batches" if self.is_first else "fileserver.store.formats.batches")
        if is_import and step < 2 and not self.is_first:
            rows = self.import_rows()[:3] if step == 0 else self.import_rows()[3:]
        elif self.has_users and step in (0, BATCHES // 2) and not self.is_first:
            added = [(37, name, 0, 0, settings) for name, settings in zip(USERS, SETTINGS[:2], strict=False)]
            changes = [(38, b"anyone", 0, 0, b"")] if step else added
            rows = [row for each in changes for row in ((12, b"root", -1, 0, b""), each)]
        else:
            rows = [row for _ in range(4) for row in self.rows()]
        return encoder.encode_batch([field for row in rows for field in row])

    def import_rows(self):
        files = [(10, b"a", 3, 900, b"7"), (10, b"b", 10, 0, b"")]
        return [(9, b"backup", 9, 0, b""), *files, (1, b"a", 0, 0, b""), (11, b"backup", 0, 0, b"")]

    def rows(self):
        choice = self.random.choice
        name, content, exptime = choice(NAMES), choice(CONTENTS), choice(FIELDS["exptime"])
        size_max, staging = choice(FIELDS["size_max"]), choice(FIELDS["staging"])
        version = choice((0, *[self.store.version] * 2))
        required = choice((-1, -1, self.store.version))
        changes = [
            (1, name, 0, exptime, choice((content, content, staging))),
            (2, name, version, exptime, content),
            (3, name, required, 0, b""),
            (4, name, size_max, choice((-1, exptime)), content),
            (5, name, 0, exptime, b""),
        ]
        stagings = [[(6, b"", staging, 0, choice(SPECIAL_CONTENTS["upload"]))], [(7, b"", staging, 0, b"")]]
        groups = [*([each] for each in changes * 2), *stagings]
        if self.is_first:
            return choice(groups)
        groups += [
            [(8, b"job", choice((1, 1, 2, 3)), 0, b""), choice(changes)],
            [(14, b"", 2, 0, content), (1, choice(NAMES), 0, 0, len(content)), (13, name, version, 0, b"")],
            [changes[0], (15, name, 5, 0, b"")],
            [(choice((32, 33)), name, required, size_max, content)],
            [(34, name, required, -1, choice(FIELDS["amount"]))],
            [(35, name, required, choice((-2, -1, 900)), b"")],
            [choice(((36, b"", 0, 0, b""), (40, b"now", 0, 0, b""), *self.import_rows()))],
            [(39, choice(PREFIXES), choice(FIELDS["bytes_max"]), choice(FIELDS["files_max"]), b"")],
        ]
        if self.has_users:
            groups += [[(37, choice(USERS), choice((0, -1)), 0, choice(SETTINGS))], [(38, choice(USERS), 0, 0, b"")]]
        return [*choice(([], [(12, b"anna", -1, 0, b"")], *[[(12, b"root", -1, 0, b"")]] * 3)), *choice(groups)]


def first_module(*names):
    """Import whichever of the modules this release has."""
    for name in names[:-1]:
        try:
            return import_module(name)
        except ModuleNotFoundError:
            continue
    return import_module(names[-1])


def record(seed, theme):
    """Return one log."""
    machines = first_module("fileserver.server.backend.machine", "fileserver.cluster.machine", "fileserver.machine")
    store, is_mixed = machines.Store(), not theme.titles
    has_users = theme.has_users or (is_mixed and seed % 2)
    maker = (Declared if hasattr(store, "upgrade") else Numbered)(store, Random(seed), has_users, theme)
    is_import = theme.is_restored or (is_mixed and seed % 4 == 0)
    steps = []
    for step in range(BATCHES):
        payload, clock_us = maker.batch(step, is_import), (step + 1) * theme.step_seconds * SECOND_US
        results = machines.StoreMachine(store).pack_results(store.apply(clock_us, 1, BytesIO(payload)))
        steps.append((getattr(store, "cluster_version", 1), clock_us, payload, results, store.state_hash()))
    return {"steps": steps, "snapshot": [*store.snapshot()]}


if __name__ == "__main__":
    logs = [record(seed, theme) for seed, theme in enumerate([*[Theme()] * LOGS, *THEMES])]
    Path(sys.argv[1]).write_bytes(lzma.compress(cbor2.dumps(logs)))
