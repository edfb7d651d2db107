"""What servers remember, and what clients are told about earlier changes, is compared with the model."""

from io import BytesIO

import pytest

from fileserver.model.access.users import Author
from fileserver.model.commands import Append, Command, Delete, Proposal, Write
from fileserver.model.queries import Log, Read, ReadEntry
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from lab.replies import Reply
from lab.simulation.checks.blobs import BlobBytes
from lab.simulation.checks.history import HistoryChecker, HistoryLimits
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.requests import Operation, Request, Violation
from tests.stage5_evidence.simulation.batches import SECOND_US, SIZE_MAX, encode

LIMITS = HistoryLimits(content_bytes=1000, changes=3)


class Followed:
    """A store whose history is checked after every entry."""

    def __init__(self, limits: HistoryLimits = LIMITS) -> None:
        self.store = Store(History(limits.content_bytes, limits.changes))
        self.model = FilesModel()
        self.checker = HistoryChecker(self.model, lambda: 10 * SECOND_US, LIMITS)
        self.index = 0

    def apply(self, *commands: Command | Proposal, clock_us: int = SECOND_US) -> None:
        self.index += 1
        payload = encode(*commands)
        self.store.apply(clock_us, 1, BytesIO(payload))
        self.model.apply(self.index, clock_us, 1, payload)
        self.checker.applied(self.index, self.store.history)


@pytest.fixture
def followed() -> Followed:
    """Six changes, each in an entry of its own."""
    followed = Followed()
    followed.apply(Proposal((Write(b"a", b"one"),), author=Author(b"anna")))
    followed.apply(Append(b"a", b"two", SIZE_MAX))
    followed.apply(Write(b"b", b"x", 2))
    followed.apply(Delete(b"a"))
    followed.apply(Write(b"c", b"y"), clock_us=4 * SECOND_US)  # b expires
    followed.checker.check_contents(1, followed.store.history, BlobBytes())
    return followed


def logged(*lines: bytes) -> Reply:
    return Reply(b"LOG", b"".join(line + b"\n" for line in lines))


LINES = (
    b"1 write a 3 8 anna",
    b"2 append a 3 9 -",
    b"3 write b 1 9 -",
    b"4 delete a 0 5 -",
    b"5 expire b 0 1 -",
    b"6 write c 1 6 -",
)
GONE, NOT_FOUND = Reply(b"ERR_GONE 2"), Reply(b"ERR_FILE_NOT_FOUND")


@pytest.mark.parametrize(
    ("query", "right", "wrong"),
    [
        (Log(0, 0), logged(*LINES), logged(*LINES[:-1])),
        (Log(0, 0), logged(*LINES), logged(*LINES[1:])),
        (Log(2, 4), logged(*LINES[1:4]), logged(*LINES[1:5])),
        (Log(0, 0, b"b"), logged(LINES[2], LINES[4]), logged(LINES[2])),
        (Log(5, 5), logged(LINES[4]), logged(b"5 delete b 0 1 -")),
        (Log(1, 1), logged(LINES[0]), logged(b"1 write a 3 8 -")),
        (Log(1, 1), logged(LINES[0]), logged(b"1 write a 3 10 anna")),
        (Log(1, 0), logged(*LINES), GONE),
        (Log(7, 0), logged(), logged(b"7 write a 3 0 -")),
        (ReadEntry(2), Reply(b"ENTRY 2 append 3 a", b"two"), Reply(b"ENTRY 2 append 3 a", b"one")),
        (ReadEntry(5), Reply(b"ENTRY 5 expire 0 b"), NOT_FOUND),
        (ReadEntry(7), NOT_FOUND, GONE),
        (Read(b"a", 2), Reply(b"CONTENTS 2 6 0", b"onetwo"), Reply(b"CONTENTS 2 3 0", b"two")),
        (Read(b"b", 3), Reply(b"CONTENTS 3 1 2", b"x"), Reply(b"CONTENTS 3 1 1", b"x")),
        (Read(b"a", 3), NOT_FOUND, Reply(b"CONTENTS 3 1 2", b"x")),
        (Read(b"a", 4), NOT_FOUND, GONE),
        (Read(b"c", 6), Reply(b"CONTENTS 6 1 0", b"y"), NOT_FOUND),
    ],
)
def test_a_reply_has_to_be_true(followed: Followed, query: Operation, right: Reply, wrong: Reply) -> None:
    request = Request(1, query, 0, known_index=followed.index)
    assert followed.checker.check(request, right) == followed.index
    with pytest.raises(Violation):
        followed.checker.check(request, wrong)


def test_a_reply_may_have_been_true_at_any_time_since_the_request(followed: Followed) -> None:
    request = Request(1, Log(3, 0), 0, known_index=3)
    for end, index in ((3, 3), (4, 4), (6, 5)):
        assert followed.checker.check(request, logged(*LINES[2:end])) == index
    with pytest.raises(Violation):  # versions 5 and 6 came together
        followed.checker.check(request, logged(*LINES[2:5]))


def test_an_event_has_to_be_the_next_one(followed: Followed) -> None:
    right = Reply(b"EVENT 3 write 1 2 - b", b"x")
    assert followed.checker.check_event(2, b"", right) == followed.checker.check_event(1, b"b", right) == 3
    for after, event in ((1, right), (3, right), (2, Reply(b"EVENT 3 write 1 0 - b", b"x")), (6, right)):
        with pytest.raises(Violation):
            followed.checker.check_event(after, b"", event)
    with pytest.raises(Violation):
        followed.checker.check_end(2, 4)


def test_contents_may_be_forgotten_if_later_ones_take_the_space() -> None:
    followed = Followed()
    followed.apply(Write(b"a", b"x" * 500))
    followed.apply(Write(b"b", b"x" * 500))
    followed.apply(Write(b"b", b"x"))
    assert followed.store.history.first_with_content == 2
    followed.checker.check_contents(1, followed.store.history, BlobBytes())
    followed.checker.check_end(0, 2)
    gone = Request(1, ReadEntry(1), 0, known_index=followed.index)
    assert followed.checker.check(gone, GONE) == followed.index
    present = Request(1, Read(b"a", 1), 0, known_index=followed.index)
    assert followed.checker.check(present, Reply(b"CONTENTS 1 500 0", b"x" * 500)) == followed.index


def test_forgetting_too_early_is_found() -> None:
    followed = Followed(HistoryLimits(content_bytes=500, changes=3))
    followed.apply(Write(b"a", b"x" * 300))
    with pytest.raises(Violation, match="contents were forgotten too early"):
        followed.apply(Write(b"b", b"x" * 300))
    followed = Followed(HistoryLimits(content_bytes=0))
    with pytest.raises(Violation, match="changes were forgotten too early"):
        followed.apply(Write(b"a", b"x"))


def test_servers_have_to_remember_the_same(followed: Followed) -> None:
    other = Store(History(500))
    with pytest.raises(Violation, match="and another one"):
        followed.checker.applied(1, other.history)
    other.apply(SECOND_US, 1, BytesIO(encode(Write(b"a", b"two"))))
    with pytest.raises(Violation, match="server 2 remembers"):
        followed.checker.check_contents(2, other.history, BlobBytes())
