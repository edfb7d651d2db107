"""Packing saves memory, and changes nothing else."""

from __future__ import annotations

import tracemalloc
from random import Random

import cbor2
import pytest

from fileserver.model.commands import Patch, Purge, RevertAll, SetRule, Truncate, Write
from fileserver.model.content.blobs import BlobId
from fileserver.model.content.contents import PIECE_BYTES, bytes_of
from fileserver.model.keeping.kept import RuleState
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.names import AFTER_ALL_PATHS, name_of, path_of
from fileserver.model.versions import PACKED_FILES_SINCE
from fileserver.store.content.blob_counts import SLICES, BlobCounts
from fileserver.store.formats.snapshot import CHUNK_BYTES_MAX
from fileserver.store.formats.snapshot_chunks import PAGE_TOTALS, PAGES, BadSnapshot
from fileserver.store.formats.survey import SnapshotSurvey
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries.lock_files import held_locks
from fileserver.store.tables.files.packed import entries
from fileserver.store.tables.files.packed.pages import CorruptPage, OpenPage, open_page
from fileserver.store.tables.files.packing_limits import PackingLimits
from raftnode.versions import ReleaseTooOld
from tests.support.effort import first
from tests.support.store import commands as do
from tests.support.store.commands import SECOND_US, propose, run, write
from tests.support.store.net import net_days
from tests.support.store.packing import EAGER, NEVER, filled, load, remaining, sealing, store_with

PARTS = "a", "b", "c", "/", "/", " ", "#", "%", "%20", "\t", "é", "\N{NO-BREAK SPACE}"
CONTENTS = b"", b"7", b"text", b"x" * 1020, b"y" * 2000, b"medium" * 900, b"12" + b"medium" * 900
ATTRIBUTES = (
    (),
    (),
    (("content-type", "a/b"), ("é", "")),
    (("a", "\0b\0"),),
    (LOCK_MARK,),
    tuple((f"k{n:02}", "v") for n in range(17)),
)


def listed(files):
    return [(name, file._replace(content=b"")) for name, file in files]


def pages_in(chunks):
    return [page for kind, *fields in map(cbor2.loads, chunks) if kind == PAGES for page in fields]


def random_changes(rng, names, version):
    name, other = rng.sample(names, 2)
    content = rng.choice(CONTENTS)
    written = propose(Write(name, content, rng.choice((0, 0, 0, 9)), rng.choice(ATTRIBUTES)))
    large = [do.append(name, b"z" * PIECE_BYTES), do.append(name, b"end")]
    return rng.choice(
        [
            [write(each, rng.choice(CONTENTS[:3])) for each in rng.sample(names, 9)],
            [written],
            [written, sealing(name)],
            [written, sealing(name), do.copy(name, other)],
            [do.cas(name, 0, content), do.cas(other, 0, content)],
            [do.delete(name)],
            [do.together(rng.choice((written, do.touch(name, 900), *large)), do.delete(name))],
            [do.rename(name, other)],
            [do.touch(name, rng.choice((0, 3, 900)))],
            large,
            [propose(Patch(name, content=b"patch", offset=rng.choice((3, 300_000)), size_max=1 << 26))],
            [do.together(do.rename_all(name + b"/", other + b"/"), do.delete_all(other))],
            [do.quota(name[:2], files=rng.choice((0, 20, 900)))],
            [propose(Truncate(name, rng.choice((0, 2, 5000, PIECE_BYTES)), size_max=1 << 26))],
            [propose(SetRule(rng.choice((b"a", b"b", b"/")), int(RuleState.KEEPING)))],
            [propose(RevertAll(rng.choice((b"a", b"b", b"/")), max(version - rng.randrange(40), 1)))],
            [propose(Purge(name))],
        ]
    )


def observations(store, name):
    prefix = name[:2]
    folders = store.table.view_by_path((prefix,), b"")
    return {
        "hash": store.state_hash(),
        "charge": store.meter.batch_steps,
        "file": store.lookup(name),
        "count": [store.count(prefix, 2), store.count(prefix)],
        "folder": store.table.has_prefix(name),
        "paths": [*store.table.files.names_by_path(path_of(name), AFTER_ALL_PATHS)],
        "entries": [*map(listed, iter(lambda: folders.next_entries(3, prefix), []))],
        "quotas": [*store.quotas],
        "locks": [*held_locks(store.table, store.clock_us)],
        "memory": store.table.resident_bytes,
    }


@pytest.mark.parametrize(
    "seed",
    [*first(2, range(12)), *(pytest.param(it, marks=[pytest.mark.slow, pytest.mark.no_cover]) for it in range(12, 40))],
)
def test_a_store_that_packs_behaves_like_one_that_does_not(seed):
    rng = Random(seed)
    paths = {"".join(rng.choices(PARTS, k=rng.randint(1, 4))) for _ in range(120)}
    names = [name_of(path.encode()) for path in sorted({*paths, " " * 400})]
    limits = PackingLimits(unpacked_min=seed % 3, unpacked_max=seed % 2 * 40, page_files=2 + seed % 7)
    plain, packing = (store_with(each, history_bytes=seed % 2 * 50_000) for each in (NEVER, limits))

    def change(times):
        for _ in range(times):
            proposals = random_changes(rng, names, plain.version)
            clock_us = plain.clock_us + SECOND_US
            assert run(packing, *proposals, clock_us=clock_us) == run(plain, *proposals, clock_us=clock_us)
            if rng.random() < 0.1:
                packing.shrink()
            name = rng.choice(names)
            assert observations(packing, name) == observations(plain, name)

    for _ in range(8):
        start = rng.choice([b"", *names[:9]])
        views = [(each.view(b"", start), each.table.view_by_path((b"",), start)) for each in (plain, packing)]
        change(30)
        expected, actual = ((remaining(view), listed(remaining(listing))) for view, listing in views)
        assert actual == expected
        check_invariants(packing)

        files = remaining(plain.view())
        chunks = []
        for chunk in packing.snapshot():
            chunks.append(chunk)
            change(len(chunks) < 12)
        saved = load(store_with(NEVER), chunks)
        check_invariants(saved)
        assert remaining(saved.view()) == files

        if rng.random() < 0.5:
            load(packing, packing.snapshot())
        for store in plain, packing:
            store.sealer.table.forget_freed()
    assert [*packing.table.files] == [*plain.table.files]
    assert packing.table.files.packed.files > 0
    for name, file in remaining(packing.view()):
        assert bytes_of(file.content) == bytes_of(plain.lookup(name).content)


@pytest.mark.parametrize("seed", range(4))
def test_deleting_many_files_at_once_has_the_same_effect_if_they_are_packed(seed):
    rng = Random(seed)
    names = [b"%d/%d" % divmod(number, 30) for number in range(180)]
    limits = PackingLimits(unpacked_min=20, unpacked_max=20, page_files=3 + 20 * seed)
    stores = plain, packing = [store_with(each, history_bytes=50_000) for each in (NEVER, limits)]

    def change(*proposals):
        assert run(packing, *proposals) == run(plain, *proposals)

    change(net_days(seed % 2), do.quota(b"1", files=900), propose(SetRule(b"2/", int(RuleState.KEEPING))))
    for name in rng.sample(names, len(names)):
        change(propose(Write(name, rng.choice(CONTENTS), rng.choice((0, 0, 900)), rng.choice(ATTRIBUTES[:4]))))
        change(sealing(name))
    assert packing.table.files.packed.files > 80
    views = [each.view() for each in stores]
    for folder in rng.sample(range(6), 6):
        unsorted = rng.sample([*plain.table.files], 10)
        change(do.together(*map(do.delete, unsorted), do.delete_all(b"%d/" % folder)))
        assert observations(packing, b"1/1") == observations(plain, b"1/1")
        check_invariants(packing)
    assert remaining(views[0]) == remaining(views[1])
    assert packing.table.files.packed.pages == []


@pytest.mark.parametrize("limits", [EAGER, NEVER])
def test_a_prefix_that_ends_within_a_character_does_not_match_its_escape(limits):
    store = store_with(limits)
    run(store, write(name_of("a\N{NO-BREAK SPACE}".encode())), write("a£".encode()))
    assert [name for name, _ in remaining(store.table.view_by_path((b"a\xc2",), b""))] == ["a£".encode()]


@pytest.mark.no_cover
@pytest.mark.full
@pytest.mark.parametrize("pattern", [b"photos/2026/%032x.jpg", b"my%%20photos/IMG%%20%032x.jpg", b"user#%032x"])
def test_a_file_takes_little_memory_even_after_a_scan(pattern):
    rng = Random(1)
    store = store_with(PackingLimits(unpacked_min=100))
    attributes = (("content-type", "image/jpeg"),)
    for _ in range(20):
        names = [pattern % rng.getrandbits(128) for _ in range(200)]
        run(store, *(propose(Write(name, rng.randbytes(16), 0, attributes)) for name in names))
    assert store.table.files.packed.files > 3500
    chunks = [*store.snapshot()]
    tracemalloc.start()
    try:
        load(store, chunks)
        view = store.view()
        assert sum(map(len, iter(lambda: view.next_slice(10), []))) == 4000
        open_page.cache_clear()
        size_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size_bytes < 4000 * 160


@pytest.mark.parametrize(("budget", "unpacked"), [(1000, 200), (50, 50)])
def test_the_working_set_stays_unpacked_within_the_budget(budget, unpacked):
    store = filled(600, PackingLimits(unpacked_min=0, unpacked_max=budget, page_files=4))
    for _ in range(3):
        run(store, *(write(b"%04d" % number) for number in range(0, 600, 3)))
    assert unpacked - 4 <= store.files - store.table.files.packed.files <= min(unpacked + 40, budget)


def test_the_budget_grows_with_the_memory_but_never_packs_a_small_store():
    assert PackingLimits.within(1 << 20).unpacked_max == PackingLimits().unpacked_min
    assert PackingLimits.within(1 << 30).unpacked_max > 1_000_000


def test_a_deleted_file_is_missing_although_its_page_still_has_it():
    store = filled(4)
    run(store, do.delete(b"0001"))
    with pytest.raises(KeyError):
        store.table.files[b"0001"]


def test_reads_beyond_the_budget_are_right_and_unpack_nothing():
    store = filled(600)
    for number in [*range(600), 599]:
        assert store.lookup(b"%04d" % number).content == b"secret %04d" % number
    assert store.table.files.packed.files == 600


def test_a_snapshot_copies_unchanged_pages_and_has_no_trace_of_deleted_files():
    store = filled(40)
    before = pages_in(store.snapshot())
    run(store, do.delete(b"0008"))
    after = pages_in(store.snapshot())
    assert len({*before} - {*after}) == 1
    assert not any(b"0008" in entry.name + entry.record for page in after for entry in OpenPage(page).entries())


def test_counting_for_a_backup_opens_only_two_pages():
    store = filled(600)
    run(store, *map(do.delete, (b"0099", b"0100", b"0150", b"0200")))
    open_page.cache_clear()
    assert store.count(b"01") == 98
    assert store.count(b"", 7) == 7
    assert open_page.cache_info().misses == 2


def test_deleting_all_files_frees_all_pages():
    store = filled(40)
    run(store, do.delete_all(b"0"))
    assert store.table.files.packed.memory_bytes == 0


def test_deleted_files_do_not_count_as_a_working_set():
    store = filled(400, PackingLimits(unpacked_min=0, page_files=4))
    run(store, do.delete_all(b"0"))
    run(store, *(write(b"new%d" % number) for number in range(400)))
    assert store.table.files.packed.files > 350


def test_shrinking_frees_the_files_that_reads_have_cached():
    store = filled(40)
    content = store.lookup(b"0007").content
    assert store.lookup(b"0007").content is content
    while not store.shrink():
        pass
    assert store.lookup(b"0007").content is not content


def test_pages_of_long_entries_fit_into_a_chunk():
    rng = Random(1)
    store = store_with(PackingLimits(unpacked_min=0))
    run(store, *(write(rng.randbytes(512).hex().encode(), rng.randbytes(1000)) for _ in range(200)))
    assert max(map(len, pages_in(store.snapshot()))) < CHUNK_BYTES_MAX // 10


def test_long_content_is_not_packed_so_copies_go_on_sharing_it():
    store = store_with(EAGER)
    run(store, write(b"a", bytes(2000)), *(do.copy(b"a", b"copy%d" % number) for number in range(9)))
    load(store, store.snapshot())
    assert store.lookup(b"copy8").content is store.lookup(b"a").content


def test_files_that_stay_unpacked_keep_their_attributes_beside_the_pages():
    store = filled(4)
    run(store, *(propose(Write(b"long%d" % n, bytes(2000), 0, (("etag", str(n)),))) for n in range(40)))
    assert remaining(load(store_with(NEVER), store.snapshot()).view()) == remaining(store.view())


def test_released_cluster_versions_write_no_pages():
    store = filled(40, cluster_version=PACKED_FILES_SINCE - 1)
    assert pages_in(store.snapshot()) == []
    store.upgrade(PACKED_FILES_SINCE)
    assert load(store, store.snapshot()).table.files.packed.files == 40


@pytest.mark.parametrize(
    ("damage", "why"),
    [
        (lambda pages: [pages[0][:-1] + b"!", *pages[1:]], "checksum"),
        (lambda pages: [b"", *pages], "checksum"),
        (lambda pages: [7, *pages], "byte string"),
        (lambda pages: pages[::-1], "out of order"),
        (lambda pages: pages[:1] + pages, "out of order"),
        (lambda pages: pages[1:], "totals"),
    ],
)
def test_corrupt_pages_are_refused(damage, why):
    chunks = [*filled(40).snapshot()]
    header, *others = (chunk for chunk in chunks if cbor2.loads(chunk)[0] != PAGES)
    damaged = [cbor2.dumps((PAGES, page)) for page in damage(pages_in(chunks))]
    with pytest.raises(BadSnapshot, match=why):
        load(store_with(NEVER), [header, *damaged, *others])


def test_any_byte_that_is_corrupted_in_memory_is_detected():
    store = filled(4)
    pages = store.table.files.packed.pages
    (intact,) = pages
    for offset in range(len(intact.data)):
        data = bytearray(intact.data)
        data[offset] ^= 4
        pages[0] = intact._replace(data=bytes(data))
        with pytest.raises(CorruptPage):
            store.lookup(b"0002")
        with pytest.raises(CorruptPage):
            [*store.snapshot()]


def test_a_packed_field_of_a_later_release_is_refused_by_name(monkeypatch):
    store = filled(4)
    monkeypatch.setattr(entries, "to_json", lambda _origin: b'{"colour":1}')
    run(store, do.rename(b"0002", b"renamed"))
    with pytest.raises(ReleaseTooOld, match="colour"):
        load(store_with(NEVER), store.snapshot())


def test_pages_without_their_totals_are_refused():
    chunks = [chunk for chunk in filled(40).snapshot() if cbor2.loads(chunk)[0] != PAGE_TOTALS]
    with pytest.raises(BadSnapshot, match="totals"):
        load(store_with(NEVER), chunks)


class TestBlobs:
    @pytest.fixture
    def store(self):
        """A store whose four packed files share one blob."""
        store = store_with(EAGER)
        run(store, net_days(0))  # The safety net would keep the blob of deleted files.
        run(store, write(b"a", b"medium" * 900), sealing(b"a"), *(do.copy(b"a", name) for name in (b"b", b"c", b"d")))
        assert store.table.files.packed.files == 4
        return store

    def freed_in(self, store):
        freed = []
        store.sealer.table.on_freed = freed.append
        store.sealer.table.forget_freed()
        return freed

    def test_a_blob_lasts_as_long_as_any_packed_file_has_it(self, store):
        (blob_id,) = store.sealer.table.ids()
        run(store, *map(do.delete, (b"a", b"b", b"c")))
        assert self.freed_in(store) == []
        assert bytes_of(store.lookup(b"d").content) == b"medium" * 900
        run(store, do.delete(b"d"))
        assert self.freed_in(store) == [blob_id]

    def test_a_blob_that_is_not_cached_needs_no_object(self, store):
        started = load(store_with(NEVER), store.snapshot())
        table = started.sealer.table
        (blob_id,) = table.ids()
        assert table.get(blob_id).id == blob_id
        assert self.freed_in(started) == []
        assert table.objects == 0
        assert table.count == 1

    @pytest.mark.parametrize("is_open", [False, True])
    def test_the_table_is_compared_with_the_files_on_disk(self, store, is_open):
        started = load(store_with(NEVER), store.snapshot())
        table = started.sealer.table
        (pinned,) = table.ids()
        loose = table.open(pinned._replace(checksum=1))
        stray = pinned._replace(checksum=2)
        _in_use = table.get(pinned) if is_open else None
        number = pinned.number % SLICES
        on_disk = BlobCounts([loose.id, stray])
        assert [*filter(table.has_any_in, range(SLICES))] == [number]
        assert [*table.ids_in(number, without=[on_disk])] == [pinned]
        for _ in range(2):
            on_disk.update([pinned], only_once=True)
        assert on_disk.count(pinned) == 1
        assert on_disk.size_bytes == 3 * pinned.size
        assert [*table.ids_in(number, without=[on_disk])] == []
        assert [*table.unknown_among(on_disk)] == [stray]

    def test_a_snapshot_can_bring_back_a_blob_that_was_just_freed(self, store):
        (blob_id,) = store.sealer.table.ids()
        chunks = [*store.snapshot()]
        run(store, *map(do.delete, (b"a", b"b", b"c", b"d")))
        freed = []
        store.sealer.table.on_freed = freed.append
        load(store, chunks)
        assert freed == [blob_id]
        assert self.freed_in(store) == []
        assert store.sealer.table.knows(blob_id)

    def test_a_survey_protects_the_blobs_of_an_unloaded_store(self, store):
        (blob_id,) = store.sealer.table.ids()
        survey = SnapshotSurvey(store.sealer.table)
        for chunk in store.snapshot():
            survey.feed(chunk)
        [*store.unload()]
        assert self.freed_in(store) == []
        assert [blob.id for blob in survey.blobs] == [blob_id]
        del survey
        assert self.freed_in(store) == [blob_id]


def test_blob_counts_ignore_a_match_across_two_ids():
    first, second = BlobId(1, 5 << 8, 0), BlobId(151, 9, 9)
    straddling = BlobId(1, 5, 1 << 24)
    counts = BlobCounts([first, second, second])
    assert [counts.count(each) for each in (first, second, straddling)] == [1, 2, 0]
