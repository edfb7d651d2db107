"""After random renames, ``purge`` names every other file that still has the purged content, or admits that it can't.

The oracle knows nothing of renames. Each write has content of its own, and the oracle reads every version that a file
has ever had, before the purge and after it.
"""

import re
from contextlib import contextmanager, suppress
from random import Random
from typing import NamedTuple

import pytest

from fileserver.client import Client, GoneError, NoSuchFileError
from fileserver.store.tables.history.history import CHANGES_MIN, HISTORY_BYTES_DEFAULT
from tests.support.effort import effort
from tests.support.programs import invoke
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

FOLDERS = ("own/", "visible/", "hidden/")
"""What each is to the user ``partial``."""
NAMES = [folder + name for folder in FOLDERS for name in ("x", "y", "z")]
ASIDE = "aside"
"""Used only within a swap, so the oracle never sees its versions."""
RULES = ((), ("",), ("",), ("own/",), ("visible/",), ("own/", "hidden/"))
HISTORY_BYTES = {"whole": HISTORY_BYTES_DEFAULT, "disabled": 0, "overrun": 50_000}
ROOT = "root", "a-long-enough-token-for-root"


class Purge(NamedTuple):
    target: str
    version: int | None
    is_partial: bool

    def covers(self, name, version=None):
        return name.startswith(self.target) and (version is None or self.version in (None, version))


class World:
    """Some files under a folder of their own."""

    def __init__(self, client, seed, history):
        self.client, self.random, self.top, self.history = client, Random(seed), f"{seed}/", history
        self.versions = set()
        self.current = {}
        self.steps = []
        self.rules = self.random.choice(RULES)
        self.has_late_rules = self.random.random() < 0.2
        user = f"partial-{seed}"
        self.partial = user, client.users.add(user, admin=[f"{self.top}own/"], read=[f"{self.top}visible/"])
        if not self.has_late_rules:
            self.keep()

    def keep(self):
        versions = self.random.choice((None, None, 2))
        for prefix in self.rules:
            self.client.keep(self.top + prefix, versions=versions, allow_loss=True)

    def change(self):
        client, random = self.client, self.random
        name = random.choice([*self.current] or [None])
        other = self.top + random.choice([each for each in NAMES if self.top + each != name])
        secret = f"secret {len(self.steps)};".ljust(20 + len(self.steps))
        kinds = ["write"] * 3 + ["rename"] * 6 + ["append", "label", "delete", "replace", "swap", "folder", "other"]
        kind = random.choice(kinds) if name else "write"
        self.steps.append((kind, name, other))
        match kind:
            case "write":
                client.write(other, secret)
            case "rename":
                client.rename(name, other)
            case "append":
                client.append(name, "more")
            case "label":
                client.set_attributes(name, {"step": str(len(self.steps))})
            case "delete":
                client.delete(name)
            case "replace":
                with client.transaction() as transaction:
                    transaction.rename(name, other)
                    transaction.write(name, secret)
            case "swap" if other in self.current:
                with client.transaction() as transaction:
                    for source, target in (name, self.top + ASIDE), (other, name), (self.top + ASIDE, other):
                        transaction.rename(source, target)
            case "folder" if name[:-1] != other[:-1]:
                client.rename_all(name[:-1], other[:-1], allow_loss=True)
            case "other" if self.history == "overrun":
                with client.transaction() as transaction:
                    for number in range(random.choice((CHANGES_MIN // 2, CHANGES_MIN))):
                        transaction.write(f"busy/{number}", "x" * 100)
        if self.has_late_rules and len(self.steps) == 8:
            self.keep()
        self.current = {file.name.decode(): file.version for file in client.list(self.top)}
        self.versions.update(self.current.items())

    def earlier(self):
        """Return the content of the earlier versions that can still be read, by name and version."""
        found = {}
        for name, version in self.versions - self.current.items():
            with suppress(GoneError, NoSuchFileError):
                found[name, version] = self.client.read(name, version=version).content
        return found

    def choose_purge(self, earlier):
        name, version = self.random.choice(sorted(earlier))
        is_partial = name.startswith(f"{self.top}own/") and self.random.random() < 0.5
        target, version = self.random.choice(((name, None), (name, None), (name, version), (name[:-1], None)))
        return Purge(target, version, is_partial)

    def purge(self, servers, purge, token_file):
        user, token = self.partial if purge.is_partial else ROOT
        token_file.write_text(token)
        options = ["-r"] * purge.target.endswith("/") + ["--version", purge.version] * bool(purge.version)
        self.steps.append(purge)
        return invoke(
            "fs", "--servers", servers, "--user", user, "--token-file", token_file, "purge", *options, purge.target
        )


@contextmanager
def served(history):
    with server_without_raft(history_bytes=HISTORY_BYTES[history]) as server:
        with Client(server.servers) as anyone:
            anyone.users.add(ROOT[0], admin=[""], token=ROOT[1])
        with Client(server.servers, auth=ROOT) as client:
            client.users.remove("anyone")
            yield server, client


def leaks(purge, before, after):
    """Return the other names that still have content which the purge has removed."""
    removed = {content for key, content in before.items() if key not in after and purge.covers(*key)}
    return {name for (name, _), content in after.items() if content in removed and not purge.covers(name)}


@pytest.mark.parametrize("history", HISTORY_BYTES)
def test_a_purge_names_the_files_that_still_have_its_content(history, tmp_path):
    leak_count = 0
    with served(history) as (server, client):
        for seed in range(effort(8, thorough=50)):
            world = World(client, seed, history)
            for _ in range(4):
                for _ in range(world.random.choice((0, 6, 12))):
                    world.change()
                if not (before := world.earlier()):
                    continue
                purge = world.choose_purge(before)
                done = world.purge(server.servers[0], purge, tmp_path / "token")
                said = done.stderr.decode()
                story = seed, world.rules, world.steps, said
                named = set(re.findall(r"left versions under (\S+);", said))
                after = world.earlier()
                left = leaks(purge, before, after)
                hidden = {name for name, _ in before if purge.is_partial and "hidden/" in name}
                leak_count += len(left)
                assert done.returncode == (5 if named else 0), story
                assert named - {world.top + ASIDE} <= {name for name, _ in before} - hidden, story
                assert left - hidden <= named or "cut short" in said, story
    assert leak_count >= 5
