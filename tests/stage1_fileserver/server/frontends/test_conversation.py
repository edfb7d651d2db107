"""The conversation with one client: replies and requests in order, bounded memory, ends."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.commands import Proposal, Write
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import Busy, NotApplied, OutcomeUnknown, Reason
from fileserver.protocol.replies import encode_error
from fileserver.server.frontends.client_loop import STOPPING
from fileserver.server.frontends.input import INPUT_BYTES_MAX
from fileserver.server.frontends.output import SEND_BYTES
from fileserver.server.service.reply_budget import OUTPUT_BYTES_MAX
from fileserver.server.service.scheduler import BUDGET_MAX, BUDGET_MIN, CHANGE_COST, QUERY_COST
from tests.support.fake_backend import Client, Server

pytestmark = pytest.mark.full

OVERLOAD = Busy(Reason.OVERLOADED, retry_seconds=2)
NOT_FOUND = b"ERR_FILE_NOT_FOUND\r\n"


@pytest.fixture
def client() -> Client:
    return Client()


def test_a_change(client: Client) -> None:
    client.sends(b"write x 3\r\nabc\r\n")
    (batch,) = client.backend.batches
    assert batch.proposals == [Proposal((Write(b"x", b"abc"),))]
    assert batch.content_bytes == 3
    assert client.takes() == b""
    client.is_notified = False
    client.backend.complete_changes()
    assert client.is_notified
    assert client.takes() == b"OK 1\r\n"
    assert client.conversation.is_idle


def test_a_read(client: Client) -> None:
    client.backend.apply(Write(b"x", b"abc"))
    client.sends(b"read x\r\nstat x\r\nread y\r\n")
    (batch,) = client.backend.reads
    assert batch.queries == 3
    client.backend.complete_reads()
    assert client.takes() == b"CONTENTS 1 3 0\r\nabc\r\nSTAT 1 3 0\r\n" + NOT_FOUND


def test_pipelined_changes_are_one_batch(client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\ncas x 1 1\r\n2\r\ndelete x 1\r\ndelete x\r\nappend y 1\r\n3\r\ntouch y 9\r\n")
    (batch,) = client.backend.batches
    assert len(batch.proposals) == 6
    client.backend.complete_changes()
    assert client.takes() == b"OK 1\r\nOK 2\r\nERR_VERSION 2\r\nOK\r\nOK 4\r\nOK 4\r\n"


def test_two_connections_share_a_batch() -> None:
    server = Server()
    first, second, third = Client(server), Client(server), Client(server)
    server.service.begin_pass()
    first.conversation.receive(b"write x 1\r\n1\r\nwrite y 1\r\n2\r\n")
    second.conversation.receive(b"write x 1\r\n3\r\n")
    server.service.end_pass()
    third.sends(b"write x 1\r\n4\r\n")
    later = server.backend.batches.pop()
    (batch,) = server.backend.batches
    batch.absorb(later)
    server.backend.complete_changes()
    assert (first.takes(), second.takes(), third.takes()) == (b"OK 1\r\nOK 2\r\n", b"OK 3\r\n", b"OK 4\r\n")


@pytest.mark.parametrize("chunk_bytes", [1, 7, 1000])
def test_every_request_sees_those_before_it(client: Client, chunk_bytes: int) -> None:
    requests = (
        b"read x\r\nwrite x 1\r\n1\r\nread x\r\nstat x\r\nappend x 1\r\n2\r\nappend x 1\r\n3\r\nlist\r\nhelp x\r\n"
        b"read x\r\ndelete x\r\nstatus\r\nread x\r\nquit\r\nwrite x 1\r\n4\r\n"
    )
    taken = b""
    for start in range(0, len(requests), chunk_bytes):
        client.sends(requests[start : start + chunk_bytes])
        if start % 3:
            taken += client.takes_all()
    taken += client.takes_all()
    assert taken == (
        NOT_FOUND + b"OK 1\r\nCONTENTS 1 1 0\r\n1\r\nSTAT 1 1 0\r\nOK 2\r\nOK 3\r\nLIST 8\r\nx 3 3 0\n\r\n"
        b"ERR_CMD_ERR too many fields; usage: help\r\nCONTENTS 3 3 0\r\n123\r\nOK\r\n"
        b'STATUS 9\r\n{"id": 1}\r\n' + NOT_FOUND + b"OK\r\n"
    )
    assert client.conversation.output.is_closed
    assert client.backend.store.version == 4


def test_a_read_waits_for_the_changes_before_it(client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\nread x\r\n")
    client.server.settle()
    assert client.backend.reads == []
    client.backend.complete_changes()
    client.server.settle()
    assert client.backend.queries_waiting == 1
    assert client.takes_all() == b"OK 1\r\nCONTENTS 1 1 0\r\n1\r\n"


def test_later_requests_wait_for_those_under_way(client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\n")
    client.sends(b"write x 1\r\n2\r\n")
    assert len(client.backend.batches) == 1
    assert client.takes_all() == b"OK 1\r\nOK 2\r\n"


def test_a_failed_group(client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\nwrite x 1\r\n1\r\n")
    client.backend.batches.pop().failed(OVERLOAD)
    assert client.takes() == encode_error(OVERLOAD) * 2
    client.sends(b"read x\r\nread x\r\nread x\r\n")
    client.backend.reads.pop().failed(OVERLOAD)
    assert client.takes_all() == encode_error(OVERLOAD) * 3


def test_changes_are_refused_where_the_backend_says_so_and_reads_are_not(client: Client) -> None:
    client.backend.refused = OVERLOAD
    client.sends(b"write x 1\r\n1\r\nread x\r\ndelete x\r\n")
    assert client.takes_all() == encode_error(OVERLOAD) + NOT_FOUND + encode_error(OVERLOAD)
    assert client.backend.store.version == 0


def test_a_large_content_goes_alone(client: Client) -> None:
    content = b"x" * (PIECE_BYTES + 5)
    client.sends(b"write a 1\r\n1\r\ncas x 0 %d 9\r\n%b\r\nwrite b 1\r\n2\r\n" % (len(content), content))
    client.server.settle()
    assert (client.backend.changes_waiting, client.backend.bulk) == (1, [])
    client.backend.complete_changes()
    client.server.settle()
    assert client.backend.batches == []
    assert [each.commands[0].size for batch in client.backend.bulk for each in batch.proposals] == [len(content)]
    assert client.takes_all() == b"OK 1\r\nOK 2\r\nOK 3\r\n"


# Requests behind one that timed out


def test_what_was_received_before_a_timeout_does_not_wait_again(client: Client) -> None:
    late = OutcomeUnknown(Reason.OTHER, ("late",), waited_seconds=5)
    client.sends(b"write x 1\r\n1\r\nread x\r\nhelp x\r\nwrite x 1\r\n2\r\nstatus\r\n")
    client.sends(b"list\r\nrea")
    client.backend.batches.pop().failed(late)
    replies = client.takes_all().splitlines()
    assert replies[0] == b"ERR_INTERNAL outcome unknown: late (waited 5 s)"
    refused = b"ERR_INTERNAL not applied: an earlier request on this connection was not answered in time"
    assert replies[1:4] == [refused, b"ERR_CMD_ERR too many fields; usage: help", refused]
    assert replies[4:] == [b"STATUS 9", b'{"id": 1}', refused]
    client.sends(b"d x\r\n")
    assert client.takes_all() == NOT_FOUND
    assert client.backend.store.version == 0


def test_requests_after_a_timeout_are_carried_out(client: Client) -> None:
    client.sends(b"read x\r\n")
    client.backend.reads.pop().failed(NotApplied(Reason.OTHER, ("late",), waited_seconds=5))
    client.sends(b"read x\r\n")
    assert client.takes_all() == b"ERR_INTERNAL not applied: late (waited 5 s)\r\n" + NOT_FOUND


# The end


def test_quit_ends_the_conversation(client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\nquit\r\nwrite x 1\r\n2\r\n")
    assert client.takes_all() == b"OK 1\r\nOK\r\n"
    assert client.conversation.output.is_closed
    client.sends(b"read x\r\n")
    assert client.takes_all() == b""


def test_the_end_of_the_input_comes_after_the_last_request(client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\nread x\r\nwri")
    client.sends(b"")
    assert not client.conversation.output.is_closed
    assert client.takes_all().startswith(b"OK 1\r\nCONTENTS 1 1 0\r\n1\r\nERR_CMD_ERR the last request is incomplete")
    assert client.conversation.output.is_closed


@pytest.mark.parametrize(
    ("half", "why"),
    [
        (b"read x", b"lines and contents must end in CRLF or LF"),
        (b"write x 1\r\n1", b"the content must end in CRLF or LF"),
        (b"write x 1\r\n1\r", b"the content must end in CRLF or LF"),
        (b"write x 3 bad\r\n1", b"lines and contents must end in CRLF or LF"),
        (b"write x 1\n", b"1 byte announced, but 0 were sent"),
        (b"write x 6\nhello\n", b"6 bytes announced, but 5 were sent with a line end"),
        (b"write x 9\r\nhello\r\n", b"9 bytes announced, but 5 were sent with a line end"),
    ],
)
def test_half_a_request_at_the_end_is_an_error(client: Client, half: bytes, why: bytes) -> None:
    client.sends(half)
    client.sends(b"")
    assert client.takes_all() == b"ERR_CMD_ERR the last request is incomplete: " + why + b"\r\n"
    assert client.conversation.output.is_closed
    assert client.backend.store.version == 0


def test_an_idle_client_ends_its_input(client: Client) -> None:
    client.sends(b"")
    assert client.conversation.output.is_closed
    assert client.takes() == b""


def test_when_the_server_ends_the_conversation_what_is_under_way_is_answered_first(client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\nread x\r\n")
    client.conversation.end_with(STOPPING)
    client.sends(b"read x\r\n")
    assert client.takes_all() == b"OK 1\r\n" + encode_error(STOPPING)
    assert client.conversation.output.is_closed


def test_reads_that_wait_for_the_client_are_answered_before_the_end(client: Client) -> None:
    content = b"x" * PIECE_BYTES
    client.backend.apply(Write(b"x", content))
    client.sends(b"read x\r\n" * 20 + b"rea")
    client.backend.complete_reads()
    assert client.conversation.output.unsent_bytes < 20 * PIECE_BYTES
    client.conversation.end_with(STOPPING)
    assert client.takes_all() == b"CONTENTS 1 %d 0\r\n%b\r\n" % (len(content), content) * 20 + encode_error(STOPPING)


def test_a_conversation_ends_only_once(client: Client) -> None:
    client.sends(b"quit\r\n")
    client.conversation.end_with(STOPPING)
    assert client.takes_all() == b"OK\r\n"


def test_a_lost_client_costs_nothing_more(client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\nlist\r\nwrite y 9")
    client.conversation.lose()
    assert client.takes_all() == b""
    assert not client.conversation.awaits_input
    assert client.backend.store.lookup(b"x") is not None


def test_a_client_lost_during_a_read(client: Client) -> None:
    client.sends(b"read x\r\nlist\r\n")
    client.conversation.lose()
    client.backend.complete_reads()
    assert client.conversation.output.unsent_bytes == 0


# Bounds


def test_other_clients_have_their_turn_after_many_requests(client: Client) -> None:
    client.sends(b"\n" * BUDGET_MAX)
    first = client.takes().count(b"\r\n")
    assert 0 < first <= BUDGET_MAX // QUERY_COST + 1
    assert first + client.takes_all().count(b"\r\n") == BUDGET_MAX


def test_a_group_is_bounded(client: Client) -> None:
    count = BUDGET_MAX // CHANGE_COST
    client.sends(b"write x 1\r\n1\r\n" * (count + 1))
    assert client.backend.changes_waiting == count
    assert client.takes_all().count(b"OK") == count + 1


def test_input_is_bounded_while_a_request_is_under_way(client: Client) -> None:
    client.sends(b"read x\r\nwrite x 1\r\n1\r\n")
    assert not client.conversation.input.is_full
    client.sends(b"#" * INPUT_BYTES_MAX)
    assert client.conversation.input.is_full
    assert client.takes_all().startswith(NOT_FOUND + b"OK 1\r\nERR_CMD_ERR ")
    assert not client.conversation.input.is_full


def test_output_is_bounded_while_the_client_does_not_read(client: Client) -> None:
    content = b"x" * PIECE_BYTES
    client.backend.apply(Write(b"x", content))
    reply = b"CONTENTS 1 %d 0\r\n%b\r\n" % (PIECE_BYTES, content)
    client.sends(b"read x\r\n" * 100 + b"quit\r\n")
    client.backend.complete_reads()
    taken = b""
    while not client.conversation.output.is_closed:
        assert OUTPUT_BYTES_MAX < client.conversation.output.unsent_bytes <= OUTPUT_BYTES_MAX + len(reply)
        taken += client.takes()
        client.server.settle()
    assert taken + client.takes() == reply * 100 + b"OK\r\n"


def test_output_comes_in_portions(client: Client) -> None:
    client.backend.apply(Write(b"x", b"x" * PIECE_BYTES))
    client.sends(b"read x\r\n" * 5)
    client.backend.complete_reads()
    total = client.conversation.output.unsent_bytes
    sizes = []
    while buffers := client.conversation.output.next_buffers():
        size = sum(map(len, buffers))
        sizes.append(size)
        client.conversation.output.sent(size)
        assert client.conversation.output.unsent_bytes == total - sum(sizes)
    assert max(sizes) < SEND_BYTES + PIECE_BYTES
    assert len(sizes) == 3


@given(cuts=st.lists(st.integers(1, 30), min_size=1))
def test_output_may_be_taken_in_any_portions(cuts: list[int]) -> None:
    client = Client()
    client.sends(b"\n" * 3 + b"stat x y\n")
    expected = b"ERR_CMD_ERR empty line; try help\r\n" * 3 + b"ERR_CMD_ERR too many fields; usage: stat <name>\r\n"
    taken = b""
    while len(taken) < len(expected):
        for cut in cuts:
            portion = b"".join(client.conversation.output.next_buffers())[:cut]
            client.conversation.output.sent(len(portion))
            taken += portion
    assert taken == expected
    assert client.conversation.output.unsent_bytes == 0
    assert client.conversation.is_idle


def one_round(server: Server, clients: list[Client], request: bytes) -> None:
    """Let each client send a request in one pass, and then give a turn to those who had to wait."""
    server.service.begin_pass()
    for client in clients:
        client.conversation.receive(request)
    server.service.end_pass()
    server.service.turn()


@pytest.mark.parametrize(("request_", "cost"), [(b"write x 1\r\n1\r\n", CHANGE_COST), (b"read x\r\n", QUERY_COST)])
def test_a_greedy_client_leaves_most_of_the_time_to_others(request_: bytes, cost: int) -> None:
    server = Server()
    backend = server.backend
    greedy, *others = [Client(server) for _ in range(64)]
    greedy.sends(request_ * 20_000)
    answered = []
    for _ in range(30):
        one_round(server, others, request_)
        backend.complete_changes()
        backend.complete_reads()
        assert all(client.takes() for client in others)
        answered.append(len(re.findall(rb"OK|ERR", greedy.takes())))
    assert 0 < sum(answered[10:]) * cost <= 21 * BUDGET_MIN
    server.settle()  # Alone again, it may have everything.
    backend.complete_changes()
    backend.complete_reads()
    server.settle()
    assert (backend.changes_waiting + backend.queries_waiting) * cost > BUDGET_MIN


@pytest.mark.parametrize("request_", [b"client x\r\n", b"help me\r\n", b"\r\n"])
def test_greedy_requests_that_need_no_backend_do_not_hold_up_others(request_: bytes) -> None:
    server = Server()
    greedy, *others = [Client(server) for _ in range(64)]
    greedy.sends(request_ * 20_000)
    answered = []
    for _ in range(30):
        one_round(server, others, b"client y\r\n")
        assert [client.takes() for client in others] == [b"OK\r\n"] * len(others)
        answered.append(greedy.takes().count(b"\r\n"))
    assert 0 < sum(answered[10:]) * QUERY_COST <= 21 * BUDGET_MIN
