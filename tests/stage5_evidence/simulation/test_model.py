"""The simulator's model and the product's store agree on results, versions, expiry, attributes and dates."""

import random
from io import BytesIO
from itertools import count

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fileserver.model import commands as c
from fileserver.model.access.users import Author
from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME, Proposal, RequestId, Staged, Write
from fileserver.model.files import File, with_flags
from fileserver.model.keeping.kept import RuleState
from fileserver.model.versions import PREVIOUS_VERSION, SUPPORTED_VERSION
from fileserver.store.store import Store
from lab.simulation.checks.model import FilesModel
from tests.stage5_evidence.simulation.batches import SECOND_US, encode
from tests.support.simulation.model_comparison import assert_same
from tests.support.store.commands import run

NAMES = st.sampled_from([b"a", b"aa", b"b", b"ba"])
UPLOADS = st.integers(1, 2)
CONTENTS = st.binary(max_size=6).filter(lambda content: not content.strip(b"+- ").isdigit()) | st.just(b"7")
EXPTIMES = st.sampled_from([0, 0, 1, 2, 3])
VERSIONS = st.integers(0, 9)
ANY_VERSIONS = VERSIONS | st.just(ANY_VERSION)
LIMITS = st.sampled_from([3, 100])
WRITES = st.builds(c.Write, NAMES, CONTENTS, EXPTIMES)
WITH_CONTENT = st.one_of(
    WRITES,
    st.builds(c.Cas, NAMES, CONTENTS, VERSIONS, EXPTIMES),
    st.builds(c.Append, NAMES, CONTENTS, LIMITS, EXPTIMES | st.just(KEEP_EXPTIME)),
)
CHANGES = WITH_CONTENT | st.builds(c.Delete, NAMES, ANY_VERSIONS) | st.builds(c.Touch, NAMES, EXPTIMES)
FOLDER_CHANGES = st.one_of(
    *(st.builds(kind, NAMES, NAMES) for kind in (c.Copy, c.Rename, c.RenameAll)),
    st.builds(c.Copy, NAMES, NAMES, st.just((("mode", "644"),)), st.just(False)),
    st.builds(c.RenameAll, NAMES, NAMES, st.just(False)),
    st.builds(c.DeleteAll, NAMES),
    st.builds(c.Write, NAMES, CONTENTS, EXPTIMES, st.just((("checksum-md5", "0"), ("mode", "755"), ("mtime", "1")))),
)
OTHERS = st.one_of(
    st.builds(c.Write, NAMES, CONTENTS, EXPTIMES, st.just(with_flags(5))),
    st.builds(c.Extend, NAMES, CONTENTS, ANY_VERSIONS, LIMITS, st.just(6), st.just(8)),
    st.builds(c.Prepend, NAMES, CONTENTS, ANY_VERSIONS, LIMITS, st.just(3)),
    st.builds(c.AddToCounter, NAMES, st.sampled_from([1, -9, 2**63 - 1]), EXPTIMES),
    st.builds(c.WriteKeepingExpiry, NAMES, st.sampled_from([b" -07\n", b"1_0", b"%d" % 2**63])),
    st.builds(c.CasKeepingExpiry, NAMES, st.just(b"+1"), ANY_VERSIONS),
    st.builds(c.TouchVersion, NAMES, EXPTIMES, ANY_VERSIONS),
    st.builds(c.Increment, NAMES, st.sampled_from([b"+1", b"-9"])),
    st.builds(c.Fetch, NAMES, EXPTIMES, ANY_VERSIONS, st.just(2)),
    st.builds(c.StagePiece, UPLOADS, st.sampled_from([b"x", b"yz"])),
    st.builds(c.DropStaging, UPLOADS),
    st.builds(c.SetQuota, st.sampled_from([b"", b"a"]), st.integers(0, 8), st.integers(0, 2)),
)
ONCE = st.none() | st.builds(RequestId, st.sampled_from([b"x", b"y"]), st.integers(1, 3))
AUTHORS = st.none() | st.just(Author(b"anna"))
TRANSACTIONS = st.lists(CHANGES | FOLDER_CHANGES | st.builds(c.Check, NAMES, VERSIONS), max_size=3).map(tuple)
PROPOSALS = st.one_of(
    st.builds(Proposal, st.tuples(CHANGES | FOLDER_CHANGES), ONCE, author=AUTHORS),
    st.builds(Proposal, st.tuples(OTHERS)),
    st.builds(Proposal, TRANSACTIONS, ONCE, is_transaction=st.just(True)),
    st.builds(
        Proposal,
        WITH_CONTENT.map(lambda command: (attrs.evolve(command, content=b""),)),
        staged=st.builds(Staged, UPLOADS, st.tuples(st.integers(1, 3))),
    ),
)


@attrs.frozen
class Step:
    """An entry: a batch, no more than time, or the end of a session."""

    session: int
    ahead_us: int
    commands: list[Proposal] | None


BATCHES = st.builds(Step, st.integers(1, 2), st.integers(-SECOND_US, 2 * SECOND_US), st.lists(PROPOSALS, max_size=4))
STEPS = st.lists(BATCHES | st.builds(Step, st.integers(1, 2), st.integers(0, SECOND_US), st.none()), max_size=25)


@settings(max_examples=300)
@given(STEPS, st.booleans(), st.integers(PREVIOUS_VERSION, SUPPORTED_VERSION))
def test_the_model_does_what_the_store_does(steps: list[Step], ends_sessions: bool, cluster_version: int) -> None:
    model, store = FilesModel(), Store()
    store.upgrade(cluster_version)
    model.cluster_version = cluster_version
    model.is_net_on = bool(store.net.setting_us)
    clock_us = 10 * SECOND_US
    for index, step in enumerate(steps, 1):
        clock_us += step.ahead_us
        if step.commands is None and ends_sessions:
            model.end_session(step.session)
            store.end_session(step.session)
        elif step.commands is None:
            model.advance(index, clock_us)
            store.advance(clock_us)
        else:
            proposals = [each for each in step.commands if is_supported(each, cluster_version)]
            payload = encode(*proposals, cluster_version=cluster_version, date_us=index)
            results = store.apply(clock_us, step.session, BytesIO(payload))
            expected = [each.version if isinstance(each, File) else each for each in results]
            assert [each.outcome for each in model.apply(index, clock_us, step.session, payload)] == expected
        assert_same(model, store)


@given(st.lists(st.sampled_from(["rename", "update", "append", "patch", "touch"]), max_size=8), st.integers(0, 20))
def test_no_folder_revert_brings_back_a_file_that_kept_its_deadline_until_it_expired(steps: list[str], at: int) -> None:
    model, store = FilesModel(), Store()
    store.upgrade(SUPPORTED_VERSION)
    model.cluster_version = SUPPORTED_VERSION
    indexes = count(1)

    def apply(command: c.Command, clock_us: int = SECOND_US) -> None:
        index = next(indexes)
        payload = encode(command, cluster_version=SUPPORTED_VERSION, date_us=index)
        (result,) = store.apply(clock_us, 1, BytesIO(payload))
        assert isinstance(result, int)
        model.apply(index, clock_us, 1, payload)
        assert_same(model, store)

    name = b"d/a"
    apply(c.SetRule(b"d/", RuleState.KEEPING.value))
    apply(Write(name, b"first", 5))
    for step in steps:
        commands: dict[str, c.Command] = {
            "rename": c.Rename(name, name + b"a"),
            "update": c.WriteKeepingExpiry(name, b"updated"),
            "append": c.Append(name, b"more", 100, KEEP_EXPTIME),
            "patch": c.Patch(name, 0, b"x", 100),
            "touch": c.Touch(name, 7),
        }
        apply(commands[step])
        (name,) = model.present()
    apply(c.RevertAll(b"d/", 1 + at % store.version), 100 * SECOND_US)
    assert store.files == 0


def is_supported(proposal: Proposal, cluster_version: int) -> bool:
    return all(c.DECLARATIONS[type(command)].since <= cluster_version for command in proposal.commands)


def test_the_past_of_a_file_is_kept_by_index() -> None:
    model = FilesModel()
    model.apply(3, SECOND_US, 1, encode(Write(b"a", b"one", 2)))
    model.apply(5, SECOND_US, 1, encode(Write(b"a", b"two", 1), Write(b"a", b"three", 2)))
    model.advance(8, 3 * SECOND_US)
    states = [(model.state_at(b"a", index).version, model.state_at(b"a", index).content) for index in range(2, 10)]
    assert states == [
        (0, b""),
        (1, b"one"),
        (1, b"one"),
        (3, b"three"),  # what lasts for a part of an entry only is nothing that anybody could see
        (3, b"three"),
        (3, b"three"),
        (0, b""),
        (0, b""),
    ]
    assert model.state_at(b"b", 5).version == 0


@pytest.mark.parametrize("seed", range(40))
def test_the_model_charges_reverts_as_the_store_does(seed: int) -> None:
    choose = random.Random(seed).choice
    model, store = FilesModel(), Store()
    model.cluster_version = SUPPORTED_VERSION if seed % 4 else PREVIOUS_VERSION
    store.upgrade(model.cluster_version)
    model.is_net_on = bool(store.net.setting_us)

    def next_proposal() -> Proposal:
        name, other = choose([(b"a", b"b"), (b"b", b"a")])
        version = choose([1, *(row.id for row in store.kept.index.rows_of(name))])
        changes = [
            *(c.Write(name, b"x" * choose(range(9)), 0), c.Append(name, b"y", 100, 0), c.Delete(name, ANY_VERSION)),
            *(c.Rename(name, other), c.Revert(name, version), c.CopyVersion(name, version, name, (), True)),
        ]
        others = [
            *(c.DeleteVersion(name, version), c.Purge(name, version), c.SetQuota(b"", choose([20, 60, 900]), 0)),
            c.SetRule(b"", choose([1, 1, 1, 1, 2, 0]), 0, choose([0, 0, 2])),
        ]
        transaction = Proposal((choose(changes), choose(changes)), is_transaction=True)
        return choose([transaction, *(Proposal((each,)) for each in changes + others)])

    proposals = [Proposal((c.SetRule(b"", 1, 0, 0),)), Proposal((c.SetQuota(b"", 60, 0),))]
    for index in range(1, 150):
        payload = encode(*proposals, cluster_version=model.cluster_version, date_us=index)
        model.apply(index, index, 1, payload, run(store, *proposals, clock_us=index, date_us=index))
        kept_bytes, _ = model.kept.charges(b"")
        used_bytes = store.table.quotas.by_prefix[b""].used_bytes
        assert (store.version, used_bytes) == (model.version, store.bytes + kept_bytes), proposals
        proposals = [next_proposal()]
