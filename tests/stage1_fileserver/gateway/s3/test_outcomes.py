"""What S3 clients are told if the server fails. A script plays the server, since a real one can't fail on cue."""

import asyncio
from itertools import chain, repeat

import pytest

from fileserver.client.errors import ClientError, NotAppliedError
from fileserver.gateway.http.guard import Guard
from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3.app import S3Api, s3_upstreams
from fileserver.gateway.s3.errors import translated
from fileserver.gateway.upstreams import Principal
from fileserver.host.http.origins import Origins
from fileserver.model.commands import Delete, Proposal
from tests.support.s3.scripted_upstream import CONFIG, OK, connecting_to

UNKNOWN = b"ERR_INTERNAL outcome unknown: no majority\r\n"
NOT_APPLIED = b"ERR_INTERNAL not applied: no leader\r\n"
BUSY = b"ERR_BUSY 60 too many changes\r\n"
DENIED = b"ERR_DENIED sign in first\r\n"


async def code_after(replies):
    """Return the error code of a change whose attempts get these replies, and the last one from then on."""
    script, servers = chain(replies, repeat(replies[-1])), []
    connect = connecting_to(lambda line: next(script) if b"delete" in line else b"OK\r\n", servers)
    upstreams = s3_upstreams(CONFIG, connect)
    upstream = upstreams.open(Principal())
    with pytest.raises(ClientError) as caught:
        await upstream.call(Proposal((Delete(b"bucket/key"),)))
    upstreams.close()
    await asyncio.gather(*servers)
    return translated(caught.value).code


@pytest.mark.parametrize(
    ("replies", "code"),
    [
        ([BUSY], "SlowDown"),
        ([NOT_APPLIED, DENIED], "AccessDenied"),
        ([UNKNOWN, BUSY], "InternalError"),
        ([UNKNOWN, DENIED], "InternalError"),
    ],
)
def test_a_change_that_may_have_been_made_is_never_reported_as_refused(replies, code):
    assert asyncio.run(code_after(replies)) == code


async def respond(method, body, replies):
    """Return the application's response. The server replies to the first words in ``replies``, and not to content."""
    replies = {b"act-as": OK, b"continue-as": OK, b"begin": OK, b"once": OK} | replies
    connect = connecting_to(lambda line: replies.get(line.split()[0] if line.strip() else b""), [])
    upstreams, pieces = s3_upstreams(CONFIG, connect), iter([body, b""])
    api = S3Api(CONFIG, upstreams, Guard(Origins(CONFIG), upstreams.status))

    async def receive():
        return next(pieces)

    request = Request(method, b"/bucket/key", b"", {"content-length": str(len(body))}, receive)
    try:
        response = await api.handle(request)
    except ClientError as error:
        response = api.error_response(error, request)
    try:
        if not isinstance(response.body, bytes):
            response.body = b"".join([piece async for piece in response.body])
        return response
    finally:
        for cleanup in [*request.cleanups, upstreams.close]:
            cleanup()


@pytest.mark.parametrize(
    ("word", "reply", "status"),
    [
        (b"commit", OK, 200),
        (b"trailer", b"", 503),
        (b"trailer", UNKNOWN, 503),
        (b"commit", NOT_APPLIED, 503),
        (b"commit", b"", 500),
        (b"commit", UNKNOWN, 500),
    ],
)
def test_a_streamed_put_has_an_unknown_outcome_only_after_its_commit(word, reply, status):
    replies = dict.fromkeys([b"check-some", b"cas", b"end", b"trailer"], b"QUEUED\r\n") | {word: reply}
    assert asyncio.run(respond("PUT", (b"x" * 999 + b"\n") * 2000 + b"end", replies)).status == status


def test_a_public_get_takes_one_request_although_the_rules_are_denied():
    replies, words = {b"fetch": b"CONTENTS 1 1 0 1 @0 {}\r\nx\r\n", b"rules-and-locks": DENIED}, []

    def reply_to(line):
        words.append(line.split()[0])
        return replies.get(words[-1], OK)

    async def get_three_times():
        upstreams = s3_upstreams(CONFIG, connecting_to(reply_to, []))
        api = S3Api(CONFIG, upstreams, Guard(Origins(CONFIG), upstreams.status), lambda: 1)
        requests = [Request("GET", b"/bucket/key", b"", {}, None, has_arrived=True) for _ in range(3)]
        bodies = [(await api.handle(each)).body for each in requests]
        upstreams.close()
        return bodies

    assert asyncio.run(get_three_times()) == [b"x"] * 3
    assert [each for each in words if not each.endswith(b"-as")] == [b"fetch", b"rules-and-locks", b"fetch", b"fetch"]


def test_a_small_put_is_one_request():
    words = []

    def reply_to(line):
        found = [word for word in line.split() if word in (b"put-object", b"act-as")]
        words.extend(found)
        return b"OK 1\r\n" if found else None

    async def put():
        upstreams, pieces = s3_upstreams(CONFIG, connecting_to(reply_to, [])), iter([b"x", b""])
        api = S3Api(CONFIG, upstreams, Guard(Origins(CONFIG), upstreams.status))

        async def receive():
            return next(pieces)

        response = await api.handle(Request("PUT", b"/b/k", b"", {"content-length": "1"}, receive, has_arrived=True))
        upstreams.close()
        return response.status

    assert asyncio.run(put()) == 200
    assert words == [b"act-as", b"put-object"]


def test_a_download_fails_if_the_server_cannot_read_on():
    async def download():
        replies = {b"fetch": b"CONTENTS 1 1 0 900000 @0 {}\r\nx\r\n", b"range": b"CONTENTS 1 899999 0 900000\r\nxx"}
        await respond("GET", b"", replies)

    with pytest.raises(NotAppliedError, match="closed the connection"):
        asyncio.run(download())


@pytest.mark.parametrize(("is_soon", "expected"), [(True, [b"put-object"]), (False, [b"may-write", b"put-object"])])
def test_the_permission_is_asked_for_in_advance_only_if_the_body_is_slow(is_soon, expected):
    words = []

    def reply_to(line):
        words.extend(word for word in line.split() if word in (b"may-write", b"put-object"))
        if b"put-object" in line:
            return b"OK 1\r\n"
        return OK if line.startswith((b"act-as", b"continue-as", b"get-key", b"may-write")) else None

    async def put():
        upstreams, pieces = s3_upstreams(CONFIG, connecting_to(reply_to, [])), iter([b"x", b""])
        api = S3Api(CONFIG, upstreams, Guard(Origins(CONFIG), upstreams.status))

        async def receive():
            return next(pieces)

        async def arrives_soon():
            return is_soon

        headers = {"content-length": "1"}
        request = Request("PUT", b"/b/k", b"", headers, receive, has_arrived=False, arrives_soon=arrives_soon)
        response = await api.handle(request)
        upstreams.close()
        return response.status

    assert asyncio.run(put()) == 200
    assert words == expected
