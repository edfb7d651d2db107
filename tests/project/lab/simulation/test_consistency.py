"""Every kind of broken promise is found, and what is right isn't called wrong.

Each case tells a consistency checker what clients asked, what servers applied and what clients were told. The last
of these is wrong.
"""

from collections.abc import Callable
from io import BytesIO

import attrs
import pytest

from fileserver.model.commands import Append, Cas, Command, Delete, Proposal, RequestId, Result, Staged, Touch, Write
from fileserver.model.errors import DENIED, NOT_FOUND, WrongVersion
from fileserver.model.queries import ListFiles, Read, Stat
from fileserver.store.store import Store
from lab.simulation.checks.consistency import ConsistencyChecker, Listed
from lab.simulation.checks.requests import Operation, Request, Violation
from tests.stage5_evidence.simulation.batches import SECOND_US, SIZE_MAX, encode

FASTEST_CLOCK_US = 1_000 * SECOND_US


@attrs.define
class Told:
    """A checker, and a store that does right by the same entries."""

    consistency: ConsistencyChecker = attrs.Factory(lambda: ConsistencyChecker(lambda: FASTEST_CLOCK_US))
    store: Store = attrs.Factory(Store)
    index: int = 0
    asks_at_us: int = 0

    def ask(self, operation: Operation) -> Request:
        """A client asks."""
        request = Request(1, operation, self.asks_at_us, self.consistency.known_index)
        self.consistency.asks(request)
        return request

    def apply(
        self, *commands: Command | Proposal, clock_us: int = SECOND_US, results: list[Result] | None = None
    ) -> None:
        """The first server applies a batch, with the right results if no others are given."""
        self.index += 1
        payload = encode(*commands)
        right = list(self.store.apply(clock_us, 1, BytesIO(payload)))
        self.consistency.applied(self.index, clock_us, 1, payload, right if results is None else results)
        self.consistency.state_is(1, self.index, self.store)

    def written(self, content: bytes = b"1", exptime: int = 0, name: bytes = b"f") -> int:
        """A client has written the file and was told its version."""
        request = self.ask(Write(name, content, exptime))
        self.apply(Write(name, content, exptime))
        self.consistency.changed(request, self.store.version)
        return self.store.version

    def expire(self, clock_us: int) -> None:
        """Time comes to that with an entry."""
        self.index += 1
        self.store.advance(clock_us)
        self.consistency.time_came(self.index, clock_us)
        self.consistency.state_is(1, self.index, self.store)


# ------------------------------------------------------------------------------------------ what is right


def test_a_life_without_violations() -> None:
    told = Told()
    consistency = told.consistency
    assert told.written() == 1
    read = told.ask(Read(b"f"))
    consistency.saw(read, 1, 1, 0, b"1")
    wrong_cas = told.ask(Cas(b"f", b"2", 7))
    told.apply(Cas(b"f", b"2", 7))
    consistency.changed(wrong_cas, WrongVersion(1))
    appended = told.ask(Append(b"f", b"3", SIZE_MAX))
    told.apply(Append(b"f", b"3", SIZE_MAX))
    consistency.changed(appended, 2)
    touched = told.ask(Touch(b"f", 5))
    told.apply(Touch(b"f", 5))
    consistency.changed(touched, 2)
    consistency.saw(told.ask(Stat(b"f")), 2, 2, 5, None)
    deleted = told.ask(Delete(b"f"))
    told.apply(Delete(b"f"))
    consistency.changed(deleted, 0)
    consistency.saw_none(told.ask(Read(b"f")))
    nothing = told.ask(Delete(b"f"))
    told.apply(Delete(b"f"))
    consistency.changed(nothing, NOT_FOUND)
    busy = told.ask(Write(b"f", b"4"))
    consistency.refused(busy)
    consistency.check_store(1, told.index, told.store)
    assert (consistency.replies, consistency.changes_acknowledged) == (10, 4)


def test_a_read_may_show_what_was_true_at_any_time_while_it_was_under_way() -> None:
    for version, content in ((1, b"1"), (2, b"2"), (3, b"3")):
        told = Told()
        told.written(b"1")
        read = told.ask(Read(b"f"))
        told.written(b"2")
        told.written(b"3")
        told.consistency.saw(read, version, 1, 0, content)


def test_a_list_may_show_what_was_true_at_any_one_time_while_it_was_under_way() -> None:
    one, two, three = Listed(b"f", 1, 1, 0), Listed(b"f", 2, 1, 0), Listed(b"g", 3, 2, 5)
    for files in ([one], [two], [two, three], [three]):
        told = Told()
        told.written(b"1")
        asked = told.ask(ListFiles(b""))
        told.written(b"2")
        told.written(b"33", 5, b"g")
        told.apply(Delete(b"f"))
        told.consistency.saw_list(asked, files)
        told.consistency.saw_list(told.ask(ListFiles(b"g")), [three])
        told.consistency.saw_list(told.ask(ListFiles(b"h")), [])


def test_expiry_is_seen_from_its_entry_on() -> None:
    told = Told()
    told.written(exptime=2)
    read = told.ask(Read(b"f"))
    told.expire(3 * SECOND_US)
    told.consistency.saw_none(read)
    told.consistency.saw_none(told.ask(Stat(b"f")))


def test_other_servers_may_come_later_and_to_the_same() -> None:
    told, other = Told(), Store()
    told.written(b"1")
    told.written(b"2")
    for index, content in ((1, b"1"), (2, b"2")):
        payload = encode(Write(b"f", content))
        told.consistency.applied(index, SECOND_US, 1, payload, other.apply(SECOND_US, 1, BytesIO(payload)))
        told.consistency.state_is(2, index, other)
    told.consistency.check_store(2, 2, other)


# ------------------------------------------------------------------------------------------ what is wrong

Case = Callable[[Told], None]


def phantom_command(told: Told) -> None:
    told.apply(Write(b"f", b"nobody wrote this"))


def other_command_than_asked_for(told: Told) -> None:
    told.ask(Write(b"f", b"1"))
    told.apply(Write(b"g", b"1"))


def transaction_with_another_second_command(told: Told) -> None:
    told.ask((Write(b"f", b"1"), Write(b"g", b"2")))
    told.apply(Proposal((Write(b"f", b"1"), Write(b"h", b"2")), is_transaction=True))


def request_id_lost(told: Told) -> None:
    told.ask(Write(b"f", b"1")).once = RequestId(b"anna", 1)
    told.apply(Write(b"f", b"1"))


def proposed_without_its_content(told: Told) -> None:
    told.ask(Write(b"f", b"1"))
    told.apply(Proposal((Write(b"f", b""),), staged=Staged(1, (1,))))


def delete_refused_for_another_reason(told: Told) -> None:
    request = told.ask(Delete(b"f"))
    told.apply(Delete(b"f"))
    told.consistency.changed(request, DENIED)


def change_made_twice(told: Told) -> None:
    told.written(b"1")
    told.apply(Write(b"f", b"1"))


def change_made_before_it_was_asked_for(told: Told) -> None:
    told.written(b"1")
    told.consistency.asks(Request(1, Write(b"f", b"2"), 0, known_index=5))
    told.apply(Write(b"f", b"2"))


def refused_change_made_later(told: Told) -> None:
    told.consistency.refused(told.ask(Write(b"f", b"1")))
    told.apply(Write(b"f", b"1"))


def made_change_refused(told: Told) -> None:
    request = told.ask(Write(b"f", b"1"))
    told.apply(Write(b"f", b"1"))
    told.consistency.refused(request)


def acknowledged_and_never_made(told: Told) -> None:
    told.consistency.changed(told.ask(Write(b"f", b"1")), 1)


def acknowledged_with_another_version(told: Told) -> None:
    request = told.ask(Write(b"f", b"1"))
    told.apply(Write(b"f", b"1"))
    told.consistency.changed(request, 2)


def delete_acknowledged_and_never_made(told: Told) -> None:
    told.written()
    told.consistency.changed(told.ask(Delete(b"f")), 0)


def one_delete_acknowledged_to_two(told: Told) -> None:
    told.written()
    first, second = told.ask(Delete(b"f")), told.ask(Delete(b"f"))
    told.apply(Delete(b"f"))
    told.consistency.changed(first, 0)
    told.consistency.changed(second, 0)


def cas_refused_though_it_was_made(told: Told) -> None:
    told.written()
    request = told.ask(Cas(b"f", b"2", 1))
    told.apply(Cas(b"f", b"2", 1))
    told.consistency.changed(request, WrongVersion(2))


def cas_told_a_version_that_the_file_never_had(told: Told) -> None:
    told.written()
    request = told.ask(Cas(b"f", b"2", 7))
    told.apply(Cas(b"f", b"2", 7))
    told.consistency.changed(request, WrongVersion(6))


def version_left_out(told: Told) -> None:
    told.ask(Write(b"f", b"1"))
    told.apply(Write(b"f", b"1"), results=[2])


def version_given_twice(told: Told) -> None:
    told.written(b"1")
    told.ask(Write(b"f", b"2"))
    told.apply(Write(b"f", b"2"), results=[1])


def cas_carried_out_on_another_version(told: Told) -> None:
    told.written(b"1")
    told.ask(Cas(b"f", b"2", 7))
    told.apply(Cas(b"f", b"2", 7), results=[2])


def cas_refused_on_the_right_version(told: Told) -> None:
    told.written(b"1")
    told.ask(Cas(b"f", b"2", 1))
    told.apply(Cas(b"f", b"2", 1), results=[WrongVersion(1)])


def other_results_on_another_server(told: Told) -> None:
    told.written()
    told.consistency.applied(1, SECOND_US, 1, encode(Write(b"f", b"1")), [9])


def other_state_on_another_server(told: Told) -> None:
    told.written()
    other = Store()
    other.apply(SECOND_US, 1, BytesIO(encode(Write(b"f", b"2"))))
    told.consistency.state_is(2, 1, other)


def other_history_on_another_server(told: Told) -> None:
    told.written()
    told.consistency.state_is(2, 1, told.store, history=7)


def version_of_the_store_is_wrong(told: Told) -> None:
    told.written()
    told.consistency.state_is(1, 1, Store())


def clock_ahead_of_all_clocks(told: Told) -> None:
    told.ask(Write(b"f", b"1"))
    told.apply(Write(b"f", b"1"), clock_us=FASTEST_CLOCK_US + 1)


def time_gone_further_than_it_did(told: Told) -> None:
    """As when a leader's clock is a minute ahead of the one that stamped the entries before."""
    told.asks_at_us = FASTEST_CLOCK_US - 2 * SECOND_US
    told.written()
    told.expire(3 * SECOND_US)
    told.expire(3 * SECOND_US + 1)


def expired_early(told: Told) -> None:
    told.written(exptime=5)
    told.store.advance(6 * SECOND_US)
    told.consistency.time_came(2, 5 * SECOND_US)
    told.consistency.state_is(1, 2, told.store)


def seen_after_its_expiry(told: Told) -> None:
    told.written(exptime=2)
    told.expire(4 * SECOND_US)
    told.consistency.saw_none(told.ask(Read(b"f")))
    told.consistency.saw(told.ask(Read(b"f")), 1, 1, 1, b"1")


def gone_before_its_expiry(told: Told) -> None:
    told.written(exptime=2)
    told.consistency.saw_none(told.ask(Read(b"f")))


def more_time_left_than_it_was_given(told: Told) -> None:
    told.written(exptime=2)
    told.consistency.saw(told.ask(Stat(b"f")), 1, 1, 3, None)


def expiry_of_a_file_that_has_none(told: Told) -> None:
    told.written()
    told.consistency.saw(told.ask(Stat(b"f")), 1, 1, 3, None)


def value_that_was_never_there(told: Told) -> None:
    told.written()
    told.consistency.saw(told.ask(Read(b"f")), 1, 1, 0, b"x")


def wrong_size(told: Told) -> None:
    told.written()
    told.consistency.saw(told.ask(Stat(b"f")), 1, 2, 0, None)


def stale_read_of_ones_own_write(told: Told) -> None:
    told.written(b"1")
    told.written(b"2")
    told.consistency.saw(told.ask(Read(b"f")), 1, 1, 0, b"1")


def reads_that_go_back(told: Told) -> None:
    told.written(b"1")
    first = told.ask(Read(b"f"))
    request = told.ask(Write(b"f", b"2"))
    told.apply(Write(b"f", b"2"))
    told.consistency.saw(first, 2, 1, 0, b"2")
    second = told.ask(Read(b"f"))
    told.consistency.saw(second, 1, 1, 0, b"1")
    told.consistency.changed(request, 2)


def read_from_the_future(told: Told) -> None:
    told.written()
    told.consistency.saw(told.ask(Read(b"f")), 2, 1, 0, b"2")


def none_seen_of_an_acknowledged_file(told: Told) -> None:
    told.written()
    told.consistency.saw_none(told.ask(Read(b"f")))


def back_from_the_dead(told: Told) -> None:
    told.written()
    deleted = told.ask(Delete(b"f"))
    told.apply(Delete(b"f"))
    told.consistency.changed(deleted, 0)
    told.consistency.saw(told.ask(Read(b"f")), 1, 1, 0, b"1")


def list_of_two_moments(told: Told) -> None:
    told.written(b"1")
    asked = told.ask(ListFiles(b""))
    told.written(b"2")
    told.written(b"3", name=b"g")
    told.consistency.saw_list(asked, [Listed(b"f", 1, 1, 0), Listed(b"g", 3, 1, 0)])


def list_from_before_it_was_asked_for(told: Told) -> None:
    told.written(b"1")
    told.written(b"2")
    told.consistency.saw_list(told.ask(ListFiles(b"")), [Listed(b"f", 1, 1, 0)])


def lists_that_go_back(told: Told) -> None:
    told.written(b"1")
    earlier = told.ask(ListFiles(b""))
    told.apply(Delete(b"f"))
    told.consistency.saw_list(earlier, [])
    told.consistency.saw_list(told.ask(ListFiles(b"")), [Listed(b"f", 1, 1, 0)])


def list_that_names_a_file_twice(told: Told) -> None:
    told.written(b"1")
    told.consistency.saw_list(told.ask(ListFiles(b"")), [Listed(b"f", 1, 1, 0)] * 2)


def list_with_a_name_that_has_another_beginning(told: Told) -> None:
    told.written(b"1")
    told.consistency.saw_list(told.ask(ListFiles(b"g")), [Listed(b"f", 1, 1, 0)])


def behind_in_the_end(told: Told) -> None:
    told.written()
    told.consistency.check_store(2, 0, Store())


def file_missing_in_the_end(told: Told) -> None:
    told.written()
    told.consistency.check_store(2, 1, Store())


def other_content_in_the_end(told: Told) -> None:
    told.written()
    other = Store()
    other.apply(SECOND_US, 1, BytesIO(encode(Write(b"f", b"2"))))
    told.consistency.check_store(2, 1, other)


def other_expiry_in_the_end(told: Told) -> None:
    told.written()
    other = Store()
    other.apply(SECOND_US, 1, BytesIO(encode(Write(b"f", b"1", 9))))
    told.consistency.check_store(2, 1, other)


CASES: dict[Case, str] = {
    phantom_command: "nobody asked for",
    other_command_than_asked_for: "another change was made",
    transaction_with_another_second_command: "another change was made",
    request_id_lost: "another change was made",
    proposed_without_its_content: "without all pieces",
    delete_refused_for_another_reason: "is what the client was told",
    change_made_twice: "made twice",
    change_made_before_it_was_asked_for: "before it was asked for",
    refused_change_made_later: "told is not applied",
    made_change_refused: "told as not applied",
    acknowledged_and_never_made: "is what the client was told",
    acknowledged_with_another_version: "is what the client was told",
    delete_acknowledged_and_never_made: "is what the client was told",
    one_delete_acknowledged_to_two: "is what the client was told",
    cas_refused_though_it_was_made: "is what the client was told",
    cas_told_a_version_that_the_file_never_had: "is what the client was told",
    version_left_out: "led to 2",
    version_given_twice: "led to 1",
    cas_carried_out_on_another_version: "led to 2",
    cas_refused_on_the_right_version: "led to",
    other_results_on_another_server: "other results",
    other_state_on_another_server: "another state|and it should be",
    other_history_on_another_server: "another state",
    version_of_the_store_is_wrong: "and it should be",
    clock_ahead_of_all_clocks: "ahead of every clock",
    time_gone_further_than_it_did: "expire early, as cluster time has gained 1 us",
    expired_early: "and it should be",
    seen_after_its_expiry: "not true at any index",
    gone_before_its_expiry: "there was a file",
    more_time_left_than_it_was_given: "not true at any index",
    expiry_of_a_file_that_has_none: "not true at any index",
    value_that_was_never_there: "another content",
    wrong_size: "not true at any index",
    stale_read_of_ones_own_write: "not true at any index",
    reads_that_go_back: "not true at any index",
    read_from_the_future: "not true at any index",
    none_seen_of_an_acknowledged_file: "there was a file",
    back_from_the_dead: "not true at any index",
    list_of_two_moments: "not true at any index",
    list_from_before_it_was_asked_for: "not true at any index",
    lists_that_go_back: "not true at any index",
    list_that_names_a_file_twice: "isn't one of the files",
    list_with_a_name_that_has_another_beginning: "isn't one of the files",
    behind_in_the_end: "has applied 0 of 1",
    file_missing_in_the_end: "has 0 files",
    other_content_in_the_end: "another content",
    other_expiry_in_the_end: "and it should be",
}


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.__name__)
def test_every_violation_is_found(case: Case) -> None:
    with pytest.raises(Violation, match=CASES[case]):
        case(Told())
