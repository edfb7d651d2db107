"""A store that gets random changes with idempotency keys equals one that gets only those that aren't repetitions."""

from __future__ import annotations

from random import Random

import attrs
import pytest

from fileserver.model.access.users import Author
from fileserver.model.commands import AddToCounter, KeepReceipt, KeyedId, Proposal, Result
from fileserver.model.files import COUNTER_MIN, File
from fileserver.store.tables.clients import REMEMBERED_US
from tests.support.store import commands
from tests.support.store.commands import new_store, restored, run

NAMES = (b"a", b"b", b"c")
AUTHORS = (Author(b"anna", 1), Author(b"anna", 2), Author(b"ben", 3), Author(b"anna"), Author(b"::1"))


def random_change(random: Random) -> Proposal:
    name, other = random.sample(NAMES, 2)
    write = commands.write(name, b"%d" % random.randrange(100))
    if random.random() < 0.5:  # Runs of writes have a format and a shortcut of their own.
        return write
    others = (
        commands.cas(name, 0),
        commands.append(name, b"1"),
        commands.delete(name),
        commands.touch(name, 60),
        commands.rename(name, other),
        commands.delete_all(name),
        commands.together(write, commands.delete(other)),
        commands.propose(AddToCounter(name, random.choice((1, COUNTER_MIN)))),
        commands.propose(KeepReceipt()),
    )
    return random.choice(others)


class Model:
    """Keeps the receipts outside a store that never sees a key."""

    def __init__(self) -> None:
        self.store = new_store()
        self._receipts: dict[tuple[bytes, bytes], tuple[bytes, int]] = {}

    def apply(self, proposal: Proposal, clock_us: int) -> Result:
        self.store.advance(clock_us)
        user = proposal.author.name if proposal.author.credential else b""
        key = user, proposal.once.client
        receipt, until_us = self._receipts.get(key, (b"", 0))
        if clock_us < until_us:
            return receipt
        (result,) = run(self.store, attrs.evolve(proposal, once=None), clock_us=clock_us)
        if isinstance(result, File):
            receipt = b"%b %d %b" % (proposal.once.note, result.version, result.content)
        elif isinstance(result, int):
            receipt = b"%b %d" % (proposal.once.note, result)
        else:
            return result
        self._receipts[key] = receipt, clock_us + REMEMBERED_US
        return result


@pytest.mark.parametrize("seed", range(3))
def test_each_key_changes_the_store_once_an_hour(seed: int) -> None:
    random = Random(seed)
    store = new_store()
    model = Model()
    clock_us = 0
    for step in range(150):
        clock_us += random.choice((0, REMEMBERED_US // 4))
        batch = [random_change(random) for _ in range(random.randint(1, 4))]
        for proposal in batch:
            proposal.once = KeyedId(b"%d" % random.randrange(8), 0, b"note%d" % step)
            proposal.author = random.choice(AUTHORS)
        assert run(store, *batch, clock_us=clock_us) == [model.apply(each, clock_us) for each in batch]
        assert [*map(store.lookup, NAMES)] == [*map(model.store.lookup, NAMES)]
        if random.random() < 0.05:
            store = restored(store.snapshot())


def test_a_run_of_writes_with_an_invalid_note_is_not_encoded() -> None:
    writes = [
        Proposal(commands.write(b"a").commands, KeyedId(b"key%d" % number, 0, b"two words")) for number in range(5)
    ]
    with pytest.raises(ValueError, match="idempotency keys that aren't valid"):
        commands.encode(*writes)
