"""A standby between two servers without Raft."""

import os
import random
import re
import time
from collections import deque
from contextlib import ExitStack, closing, suppress
from functools import partial
from itertools import count, product
from string import ascii_letters, digits

import pytest

from fileserver.backup.standby.comparing import Pair, WrongSource
from fileserver.backup.standby.drift import DriftFinder
from fileserver.client import BadRequestError, Client, DeniedError, NoSuchFileError
from fileserver.client.core.connection import Connection
from fileserver.client.drivers.blocking import _Channel
from fileserver.client.session import run
from fileserver.client.watches.feed import Feed
from fileserver.model.commands import (
    ANY_VERSION,
    Proposal,
    SetObjectLock,
    SetQuota,
    SetRule,
    SetTags,
    Touch,
    TrackChanges,
    Write,
)
from fileserver.model.content.digests import BLOCK_BYTES
from fileserver.model.errors import Invalid, Reason
from fileserver.model.events import Amendment, Event, EventKind
from fileserver.model.files import flags_of, with_flags
from fileserver.model.keeping.kept import RuleState
from fileserver.model.queries import Dump, ListCopyRecords, ReadRange
from fileserver.store.tables.amendments import AMENDMENTS_MAX
from tests.support.programs import invoke, one_line
from tests.support.relay import Relay
from tests.support.standbys import catch_up, cover_now, files_of, following, step_until
from tests.support.without_raft import server_without_raft

LARGE = os.urandom(2**20 + 5)
_FOLDERS = count()


@pytest.fixture(scope="module")
def servers():
    with server_without_raft() as ours, server_without_raft(max_file_bytes=4 << 20) as theirs:
        yield ours, theirs


@pytest.fixture
def relays(servers):
    with closing(Relay(servers[0].address())) as ours, closing(Relay(servers[1].address())) as theirs:
        yield ours, theirs


@pytest.fixture
def source(relays):
    with Client([relays[0].address]) as client:
        yield client


@pytest.fixture
def target(relays):
    with Client([relays[1].address]) as client:
        yield client


@pytest.fixture
def top():
    return f"folder{next(_FOLDERS)}/"


def write_many(client, prefix, files):
    run(client.session.call_idempotent([Write(f"{prefix}{n}".encode(), b"%d" % n) for n in range(files)]))


@pytest.mark.parametrize("deletes", [False, True])
def test_files_are_deleted_only_if_asked_and_only_within_the_prefix(source, target, top, deletes):
    source.write(top + "in/a b", "1"), source.write(top + "ours", "1")
    target.write(top + "in/extra", "1"), target.write(top + "theirs", "1")
    with following(source, target, top + "in/", deletes=deletes) as standby:
        catch_up(standby, source)
        source.rename(top + "in/a b", top + "in/c")
        catch_up(standby, source)
    left = ["in/c", "theirs"] if deletes else ["in/a b", "in/c", "in/extra", "theirs"]
    assert [*files_of(target, top)] == [top + name for name in left]


@pytest.mark.parametrize("content", [b"new", LARGE], ids=["written", "copied"])
def test_a_copy_loses_the_mode_and_the_owner_with_its_original(source, target, top, content):
    source.write(top + "key", "old", attributes={"mode": "0100600", "uid": "7"})
    source.write(top + "next", content)
    with following(source, target, top) as standby:
        catch_up(standby, source)
        source.rename(top + "next", top + "key")
        catch_up(standby, source)
    assert target.read(top + "key").content == content
    assert target.info(top + "key").attributes.keys() <= {"mtime"}


def test_a_new_start_finds_changes_that_keep_size_and_date_and_sends_nothing_else(source, target, top, relays):
    with source.transaction() as changes:
        changes.write(top + "a", "a"), changes.write(top + "b", "b"), changes.write(top + "large", LARGE)
        for name in ("dated", "same"):
            changes.write(top + name, "1", attributes={"mtime": "5"})
    with following(source, target, top) as standby:
        catch_up(standby, source)
    source.rename(top + "a", top + "b")
    source.write(top + "dated", "2", attributes={"mtime": "5"})
    before = sum(relay.received_bytes for relay in relays)
    with following(source, target, top) as standby:
        catch_up(standby, source)
    assert (standby.sender.copied, standby.sender.deleted) == (2, 1)
    assert sum(relay.received_bytes for relay in relays) - before < 100_000
    assert files_of(target, top) == files_of(source, top)


def test_edits_and_renames_of_a_large_file_send_little(source, target, top, relays):
    source.write(name := top + "large", LARGE, attributes={"old": "1"})
    with following(source, target, top) as standby:
        catch_up(standby, source)
        for change, *arguments in [
            (source.patch, 300_000, "x"),
            (source.append, "more"),
            (source.truncate, 900_000),
            (source.set_attributes, {"old": "", "new": "2"}),
            (source.rename, top + "moved"),
        ]:
            sent, read = len(relays[1].sent), relays[0].received_bytes
            change(name, *arguments)
            catch_up(standby, source)
            assert len(relays[1].sent) - sent < 80_000
            assert relays[0].received_bytes - read < (80_000 if change == source.append else 150_000)
            assert files_of(target, top) == files_of(source, top)


@pytest.mark.full
def test_scattered_edits_of_a_large_file_are_read_together(source, target, top, relays, monkeypatch):
    source.write(name := top + "large", LARGE * 2)
    batches = []
    exchange = Connection.exchange

    def counted(connection, calls, *arguments):
        if type(calls[0].request) is ReadRange:
            batches.append(len(calls))
        return exchange(connection, calls, *arguments)

    with following(source, target, top) as standby:
        catch_up(standby, source)
        with source.transaction() as transaction:
            for block in range(0, 33, 2):  # The last one is short.
                transaction.patch(name, block * BLOCK_BYTES + 1, f"{block:3}")
        sent = len(relays[1].sent)
        monkeypatch.setattr(Connection, "exchange", counted)
        catch_up(standby, source)
    assert max(batches) == 17
    assert len(relays[1].sent) - sent < 17 * BLOCK_BYTES
    assert files_of(target, top) == files_of(source, top)


def test_large_transactions_arrive_as_one(source, target, top):
    write_many(source, top + "old/", 1100)
    with following(source, target, top) as standby:
        catch_up(standby, source)
        watch = target.watch(top, with_content=False)
        with source.transaction() as changes:
            changes.write(top + "a", LARGE), changes.write(top + "b", "b"), changes.write(top + "c", LARGE[::-1])
        source.rename_all(top + "old/", top + "new/")
        source.delete_all(top + "new/")
        catch_up(standby, source)
    assert [len(watch.wait_for_transaction(30)) for _ in range(3)] == [3, 2200, 1100]
    assert files_of(target, top) == files_of(source, top)


def test_changes_without_a_version_arrive(source, target, top):
    for name in ("renewed", "tagged"):
        source.write(top + name, "1", expires_in_seconds=1000)
    with following(source, target, top) as standby:
        catch_up(standby, source)
        assert 900 < target.stat(top + "renewed").expires_in_seconds <= 1000
        source.touch(top + "renewed", 0)
        _tag(source, top + "tagged")
        step_until(standby, lambda: files_of(target, top) == files_of(source, top))


def test_a_version_that_is_already_replaced_arrives_with_its_attributes_and_expiry(source, target, top):
    with following(source, target, top) as standby:
        catch_up(standby, source)
        source.write(top + "a", "1", expires_in_seconds=1000, attributes={"kind": "first"})
        first = files_of(source, top)
        write_many(source, top + "others/", 600), source.write(top + "a", "2")
        step_until(standby, lambda: target.exists(top + "a"))
    assert files_of(target, top + "a") == first


@pytest.mark.parametrize("size", [1, 70_000])
def test_memcached_flags_arrive(source, target, top, size):
    name = f"{top}key".encode()
    run(source.session.call_idempotent([Write(name, LARGE[:size], 0, with_flags(7))]))
    with following(source, target, top) as standby:
        catch_up(standby, source)
    with run(target.session.download(Dump(name))) as dump:
        assert flags_of(run(dump.receive()).files[0][1].attributes) == 7
    assert files_of(target, top) == files_of(source, top)


def test_a_mistake_can_be_undone_in_the_standby_even_if_the_rule_was_shortened(source, target, top):
    source.write(name := top + "in/price", "good")
    warnings = []
    with following(source, target, top + "in/", warn=warnings.append) as standby:
        catch_up(standby, source)
        source.keep(top, days=30), source.write(name, "bad")
        catch_up(standby, source)
        source.keep(top, days=1, versions=1, allow_loss=True), source.delete(name), source.purge_all(top)
        catch_up(standby, source)
    assert [(rule.prefix.decode(), rule.days, rule.versions) for rule in target.rules(top)] == [(top + "in/", 30, None)]
    assert ["keeps more than ours" in each for each in warnings] == [True]
    oldest = target.versions(name)[-1]
    assert oldest.is_kept
    assert target.read(name, version=oldest.version).content == b"good"


def test_a_new_rule_for_a_subfolder_does_not_shorten_the_one_that_covers_it(source, target, top):
    source.keep(top, days=30), source.keep(top + "drafts/", days=2)
    warnings = []
    with following(source, target, top, warn=warnings.append) as standby:
        catch_up(standby, source)
        source.keep(top + "prices/", days=1), source.write(top + "a", "1")
        catch_up(standby, source)
    rules = {rule.prefix.decode().removeprefix(top): rule.days for rule in target.rules(top)}
    assert rules == {"": 30, "drafts/": 2, "prices/": 30}
    assert ["keeps more than ours" in each for each in warnings] == [True]


def test_a_lock_in_the_standby_is_not_lengthened(source, target, top):
    source.keep(top), source.write(top + "a", "1")
    target.keep(top, days=7, lock=True)
    warnings = []
    with following(source, target, top, warn=warnings.append) as standby:
        catch_up(standby, source)
    assert [rule.days for rule in target.rules(top)] == [7]
    assert ["keeps less than ours" in each for each in warnings] == [True]
    assert files_of(target, top) == files_of(source, top)


def test_protection_that_stays_behind_is_reported(source, target, top):
    source.keep(top), source.write(top + "a", "1")
    run(source.session.call(Proposal((SetObjectLock(top.encode()),))))
    source.keep(top + "ours/", days=7, lock=True)
    source.keep(top + "both/in/", days=7, lock=True), target.keep(top + "both/", days=7, lock=True)
    warnings = []
    with following(source, target, top, warn=warnings.append) as standby:
        catch_up(standby, source)
    holds, lock = warnings
    assert f"legal holds in '{top}'" in holds
    assert f"the lock on '{top}ours/'" in lock


def test_advice_about_a_rule_has_a_prefix_that_keep_accepts(source, target, top):
    source.keep(top + "log*", days=30, lock=True), source.write(top + "a", "1")
    target.keep(top + "log*", days=7)
    source.keep(top + "conf*", days=30), target.keep(top + "conf*", days=7, lock=True)
    warnings = []
    with following(source, target, top, warn=warnings.append) as standby:
        catch_up(standby, source)
    assert [re.findall("'(folder.*?)'", each) for each in warnings] == [[top + "log*"], [top + "conf*"]]


def test_the_standby_is_not_told_to_lock_a_folder_that_is_left_out(source, target, top, monkeypatch):
    source.keep(top, days=30), source.write(top + "a", "1")
    run(source.session.call(Proposal((SetRule(f"{top}tmp/".encode(), int(RuleState.SUSPENDED), 0, 0),))))
    call, warnings = target.session.call, []

    def deny_rules(request):
        if isinstance(request, Proposal) and isinstance(request.commands[0], SetRule):
            raise DeniedError("not an admin")
        return call(request)

    monkeypatch.setattr(target.session, "call", deny_rules)
    with following(source, target, top, warn=warnings.append) as standby:
        catch_up(standby, source)
    (advice,) = warnings
    assert advice.startswith(f"the rule for {top!r} isn't copied")


@pytest.mark.parametrize("reason", [Reason.TOO_MANY_RULES, Reason.SETTINGS_FULL])
def test_a_rule_without_room_in_the_standby_does_not_hold_up_the_files(source, target, top, monkeypatch, reason):
    source.keep(top), source.write(top + "a", "1")
    call, refusal, warnings = target.session.call, BadRequestError("no room"), []
    refusal.error = Invalid(reason, (1,))

    def refuse_rules(request):  # Making 10,000 real rules would take too long.
        if isinstance(request, Proposal) and isinstance(request.commands[0], SetRule):
            raise refusal
        return call(request)

    with monkeypatch.context() as patch, following(source, target, top, warn=warnings.append) as standby:
        patch.setattr(target.session, "call", refuse_rules)
        step_until(standby, lambda: standby.problem or standby.sender.copied)
    assert files_of(target, top) == files_of(source, top)
    assert warnings == [f"the rule for {top!r} isn't copied: no room"]


@pytest.mark.full
def test_attributes_that_patches_remove_count_for_the_limit_of_a_transaction(source, target, top):
    names = [f"{top}{n}" for n in range(7)]
    attributes = dict.fromkeys(map("".join, product(ascii_letters + digits, repeat=2)), "")
    for name in names:
        target.write(name, LARGE[:70_000], attributes=attributes), source.write(name, LARGE[:70_000])
    with following(source, target, top) as standby:
        step_until(standby, lambda: standby.problem or standby.sender.copied == len(names))
    assert standby.problem is None
    assert files_of(target, top) == files_of(source, top)


def test_a_refused_file_is_named_and_holds_up_the_others_until_it_is_gone(source, target, top):
    with following(source, target, top) as standby:
        catch_up(standby, source)
        source.write(top + "huge", LARGE * 5), source.write(top + "later", "1")
        step_until(standby, lambda: standby.problem)
        assert top + "huge" in standby.problem
        source.delete(top + "huge")
        catch_up(standby, source)
    assert [*files_of(target, top)] == [top + "later"]


def test_an_empty_source_deletes_only_what_it_is_known_to_have_had(source, target, top):
    target.write(top + "a", "1")
    with following(source, target, top) as standby, pytest.raises(WrongSource):
        catch_up(standby, source)
    assert target.exists(top + "a")
    source.write(top + "a", "1"), source.delete(top + "a")
    with following(source, target, top) as standby:
        catch_up(standby, source)
    assert not target.exists(top + "a")


@pytest.mark.full
@pytest.mark.parametrize("keeps_lock", [False, True])
def test_a_new_source_deletes_nothing_although_a_program_has_used_it(source, target, top, keeps_lock):
    write_many(source, top, 3), source.write(top + "lock", "1")
    with following(source, target, top) as standby:
        catch_up(standby, source)
    files = files_of(target, top)
    with server_without_raft() as server, Client(server.servers) as new:
        new.write(top + "lock", "2")
        if not keeps_lock:
            new.delete(top + "lock")
        with following(new, target, top) as standby, pytest.raises(WrongSource, match="empty or new"):
            catch_up(standby, new)
    assert files_of(target, top) == files


@pytest.mark.full
def test_the_delay_grows_while_the_standby_is_down_although_nothing_changes(source, top):
    with ExitStack() as running:
        server = running.enter_context(server_without_raft())
        with Client(server.servers, timeout_seconds=0.2) as target, following(source, target, top) as standby:
            catch_up(standby, source)
            running.close()
            ended_at = time.monotonic()
            step_until(standby, lambda: standby.problem)
            assert time.monotonic() - ended_at <= standby.report().behind_seconds


@pytest.mark.parametrize("size", [1, 1000, 200_000])
def test_equal_attributes_prove_nothing(source, target, top, size):
    """Not even the checksum, or the date and version that release 0.5.0 has put into a copy's mtime."""
    attributes = {"checksum-sha256": "the same", "mtime": "1700000000.000001007"}
    source.write(top + "a", b"1" * size, attributes=attributes), source.write(top + "same", b"1" * size)
    target.write(top + "a", b"1" * (size - 1) + b"2", attributes=attributes)
    target.write(top + "same", b"1" * size, attributes={"mtime": "1700000000.000001007"})
    with following(source, target, top) as standby:
        catch_up(standby, source)
    assert standby.sender.copied == 1
    assert files_of(target, top) == files_of(source, top)


def test_the_report_covers_expiry_and_tags(source, target, top):
    source.write(top + "kept", "1", expires_in_seconds=1000), source.write(top + "tagged", LARGE)
    source.write(top + "brief", "1")
    with following(source, target, top) as standby:
        catch_up(standby, source)
        source.touch(top + "kept", 0), source.touch(top + "brief", 500), _tag(source, top + "tagged")
        cover_now(standby)
        assert files_of(target, top) == files_of(source, top)
        source.touch(top + "brief", 9000), source.write(top + "later", "1")
        catch_up(standby, source)
    assert 8990 < target.stat(top + "brief").expires_in_seconds <= 9002


def test_a_touch_brings_back_no_file_that_its_transaction_has_deleted(source, target, top, relays):
    source.write(top + "a", "1"), source.write(top + "stays", "1")
    with following(source, target, top) as standby:
        catch_up(standby, source)
        with source.transaction() as changes:
            changes.touch(top + "a", 100), changes.delete(top + "a")
        catch_up(standby, source)
        relays[0].cut(after_bytes=0)
        cover_now(standby), cover_now(standby)
    assert [*files_of(target, top)] == [top + "stays"]


@pytest.mark.parametrize("received", range(7))
def test_a_touch_that_a_new_connection_repeats_never_follows_a_later_write(received):
    """The first connection breaks after each line of a page, and the second one begins where the feed says."""
    feed = Feed(10)
    feed.amendments = deque()
    writes = [Event(version, EventKind.WRITE, b"a", 1, 0, 0, b"", None) for version in (11, 12)]
    touches = [Amendment(10, 9, 0, b"a"), Amendment(11, 8, 0, b"b")]
    for end in (received, None):
        after = feed.resume_after
        lines = [partial(feed.amendments.append, each) for each in touches if each.after >= after]
        for each in writes[after - 10 :]:
            lines += [partial(feed.add, each), partial(feed.commit, each.version)]
        for line in lines[:end]:
            line()
    versions = [change.version for change in feed.changes if change.name == b"a"]
    assert versions == sorted(versions)
    assert {change.version for change in feed.changes} == {8, 9, 11, 12}


@pytest.mark.full
def test_more_touches_than_a_server_remembers_cause_a_comparison(source, target, top):
    source.write(top + "a", "1"), source.write("elsewhere", "1")
    with following(source, target, top) as standby:
        catch_up(standby, source)
        source.touch(top + "a", 1000)
        run(source.session.call_idempotent([Touch(b"elsewhere", 0)] * AMENDMENTS_MAX))
        cover_now(standby)
    assert target.stat(top + "a").expires_in_seconds


@pytest.mark.slow
def test_a_standby_whose_comparisons_are_all_outpaced_says_so(source, target, top, monkeypatch):
    source.write(top + "a", "1"), source.write("elsewhere", "1")
    compare, problems = Pair.compare, []

    async def compare_slowly(pair, who):
        found = await compare(pair, who)
        problems.append(standby.problem)
        if len(problems) <= 4:
            await source.session.call_idempotent([Touch(b"elsewhere", 0)] * (AMENDMENTS_MAX + 1))
        return found

    monkeypatch.setattr(Pair, "compare", compare_slowly)
    with following(source, target, top) as standby:
        for comparisons in range(1, 6):
            step_until(standby, lambda wanted=comparisons: len(problems) == wanted)
        assert problems[:3] == [None] * 3
        assert "each comparison" in problems[4]
        step_until(standby, lambda: not standby.problem)
        cover_now(standby)


@pytest.mark.full
@pytest.mark.parametrize("is_touched", [False, True])
def test_what_expires_in_the_source_expires_in_the_copy_even_without_delete(source, target, top, is_touched):
    source.keep(top), source.write(top + "a", "1")
    with following(source, target, top, deletes=False) as standby:
        catch_up(standby, source)
        source.touch(top + "a", 1) if is_touched else source.write(top + "a", "2", expires_in_seconds=1)
        while source.exists(top + "a"):
            time.sleep(0.1)
        catch_up(standby, source)
    assert all(file.expires_in_seconds for file in target.list(top))


@pytest.mark.full
@pytest.mark.parametrize("is_changed_in_both", [False, True])
@pytest.mark.parametrize("name", ["a", "new"])
def test_a_standby_without_history_is_audited(source, top, name, is_changed_in_both):
    source.write(top + "a", "0")
    with server_without_raft(history_bytes=0) as server, Client(server.servers) as target:
        with following(source, target, top, deletes=False) as standby:
            catch_up(standby, source)
            source.write(top + "a", "1")
            catch_up(standby, source)
            target.write(top + name, "2")
            if is_changed_in_both:
                source.write(top + name, "3")
            with pytest.raises(WrongSource, match=top + name):
                cover_now(standby)
        assert target.read(top + name).content == b"2"


def test_a_quota_is_named_with_its_file(servers, source, target, top):
    with Client(servers[1].servers, auth=servers[1].operator) as operator:
        run(operator.session.call(Proposal((SetQuota(name=f"{top}videos/".encode(), bytes_max=5, files_max=0),))))
    source.write(top + "conf", "ten bytes!"), source.write(top + "videos/intro", "ten bytes!")
    with following(source, target, top) as standby:
        step_until(standby, lambda: standby.problem)
    assert standby.problem.startswith(f"{top}videos/intro (under the other cluster's quota for '{top}videos/')")


def test_a_running_standby_stops_if_programs_have_switched_to_it(source, target, top):
    source.write(top + "a", "1")
    with following(source, target, top) as standby:
        catch_up(standby, source)
        with target.transaction() as changes:
            changes.write(top + "order1", "1"), changes.write(top + "order2", "1")
        with pytest.raises(WrongSource, match=f"changed {top}order1"):
            step_until(standby, lambda: not target.exists(top + "order1"))


def _tag(client, name):
    run(client.session.call(Proposal((SetTags(name.encode(), ANY_VERSION, b"a=b"),))))


def test_mistakes_in_the_command(servers):
    command = "fs", "--servers", servers[0].servers[0], "copy", "--to"
    assert "can't have --follow" in invoke(*command, servers[1].servers[0], "--dry-run", "--follow").stderr.decode()
    assert "belongs to the cluster to copy from" in one_line(invoke(*command, servers[0].servers[0], "--follow"))


def _change_randomly(client, top, chance):
    with suppress(NoSuchFileError), client.transaction() as changes:
        for _ in range(chance.randint(1, 3)):
            name, other = (top + each for each in chance.sample(["a", "b", "c d", "é/f"], 2))
            content = chance.randbytes(chance.choice([0, 3, 3, 65_536, 70_000, 200_000]))
            attributes = chance.choice([{}, {"mtime": "1"}, {"empty": ""}, {"kind": str(chance.random())}])
            if chance.random() < 0.3:
                changes.write(name, content, attributes=attributes, expires_in_seconds=chance.choice([0, 9000]))
                continue
            change, *arguments = chance.choice([
                (changes.append, content), (changes.append, content), (changes.patch, chance.randrange(150_000), "x"),
                (changes.truncate, len(content)), (changes.rename, other), (changes.copy, other), (changes.delete,),
                (changes.set_attributes, {"kind": "new"}),
            ])  # fmt: skip
            change(name, *arguments)


@pytest.mark.full
@pytest.mark.parametrize(("seed", "history_bytes"), [(1, 64 << 20), (2, 300_000)])
def test_the_standby_only_ever_shows_instants_of_the_source_in_their_order(servers, top, seed, history_bytes):
    """Meanwhile the standby is restarted, its connections are cut, and the history moves on."""
    chance = random.Random(seed)
    with ExitStack() as stack, ExitStack() as running:
        server = stack.enter_context(server_without_raft(history_bytes=history_bytes))
        relays = [stack.enter_context(closing(Relay(each.address()))) for each in (server, servers[1])]
        clients = [stack.enter_context(Client([relay.address])) for relay in relays]
        source, target = (stack.enter_context(Client(each.servers)) for each in (server, servers[1]))
        source.write(top + "stays", "1")
        instants = [{}, files_of(source, top)]
        standby = running.enter_context(following(*clients, top))
        for _ in range(30):
            fault = chance.random()
            if fault < 0.3:
                chance.choice(relays).cut(after_bytes=chance.choice([0, 200, 50_000]))
            for _ in range(chance.randint(1, 5)):
                _change_randomly(source, top, chance)
                instants.append(files_of(source, top))
            if fault < 0.1:
                write_many(source, "elsewhere/", 2500)
            if fault > 0.9:
                running.close()
                standby = running.enter_context(following(*clients, top))
            run(standby.step())
            shown = files_of(target, top)
            assert shown in instants
            del instants[: instants.index(shown)]
        catch_up(standby, source)
        assert files_of(target, top) == instants[-1]


def test_the_record_names_only_files_that_the_user_may_read():
    with server_without_raft() as server, Client(server.servers, auth=server.operator) as operator:
        run(operator.session.call(Proposal((TrackChanges(b""),))))
        operator.write("own/a", "1"), operator.write("secret", "1")
        operator.users.add("root", admin=[""])
        token = operator.users.add("anna", read=["own/"])
        operator.users.remove("anyone")
        with Client(server.servers, auth=("anna", token)) as anna:
            assert not run(anna.session.call(ListCopyRecords(True, b""))).records
            (record,) = run(anna.session.call(ListCopyRecords(True, b"own/"))).records
    assert [change.name for change in record.changes] == [b"own/a"]


@pytest.mark.full
def test_a_full_transaction_arrives_as_one(source, target, top):
    with following(source, target, top) as standby:
        cover_now(standby)
        watch = target.watch(top, with_content=False)
        with source.transaction() as changes:
            for number in range(1000):
                changes.write(f"{top}{number}", "1")
        catch_up(standby, source)
    assert len(watch.wait_for_transaction(30)) == 1000


def test_the_watch_of_the_target_is_drained_although_tls_delivers_one_record_at_a_time(servers, top, monkeypatch):
    receive = _Channel.receive

    async def receive_record(channel, seconds):
        data = await receive(channel, seconds)
        if commit := re.search(rb"COMMIT \d+\r\n", data):
            data, channel._unread = data[: commit.end()], data[commit.end() :]  # noqa: SLF001 - like its TLS buffer
        return data

    monkeypatch.setattr(_Channel, "receive", receive_record)
    with Client([servers[0].address()]) as source, Client([servers[1].address()]) as target:
        pair = Pair(source.session, target.session, top.encode(), deletes=True)
        run(pair.refresh())
        with closing(DriftFinder(pair, confirm_seconds=60)) as drift:
            run(drift.start())
            for number in range(200):
                target.write(f"{top}{number}", "")
            run(drift.find(source_version=0))
    assert len(drift.repairs) > 100  # The last changes may still be on their way.
