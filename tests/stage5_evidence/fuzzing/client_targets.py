"""Fuzz targets for what clients and people write: the line protocol, memcached's, HTTP and configuration files."""

from __future__ import annotations

from collections.abc import Hashable
from functools import partial

from fileserver.config import Address, ConfigError, addresses, json_format, list_format, parse_config, servers, tls
from fileserver.host.http import heads, probes
from fileserver.host.http import parser as http_parser
from fileserver.host.http.heads import Head
from fileserver.host.http.parser import RequestParser as HttpParser
from fileserver.host.http.probes import respond
from fileserver.host.http.responses import Response
from fileserver.model.commands import Proposal
from fileserver.model.values import replace
from fileserver.protocol import grammar, input_buffer, parser
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.requests import BadRequest, More, Request
from fileserver.server.frontends.memcached import classic_commands, fields, meta_commands, meta_line
from fileserver.server.frontends.memcached import parser as memcached_parser
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.http import fallback
from tests.stage5_evidence.fuzzing.containers import chunks
from tests.stage5_evidence.fuzzing.target import Target, with_constants
from tests.support.fake_backend import Client
from tests.support.http_parsing import parsed
from tests.support.store.commands import restored

# ---------------------------------------------------------------------------------------- line protocol

MAX_FILE_BYTES = 512
PIECE_BYTES = 64
"""Small, so that short inputs have contents of several pieces."""


def _requests_of(pieces: list[bytes]) -> tuple[list[Request], RequestParser]:
    """Return the requests of a conversation, up to its end."""
    line_parser = RequestParser(MAX_FILE_BYTES)
    requests: list[Request] = []
    for piece in pieces:
        line_parser.feed(piece)
        for request in line_parser.next_requests(len(piece) + 1):
            requests.append(request)
            if isinstance(request, BadRequest) and request.close:
                return requests, line_parser
        assert line_parser.unparsed_bytes <= sum(map(len, pieces))
    return requests, line_parser


def _with_diverted_content(pieces: list[bytes]) -> list[Request]:
    """Return the same requests, but take large content from the parser as it arrives, as a server does."""
    line_parser = RequestParser(MAX_FILE_BYTES)
    requests: list[Request] = []
    diverted = bytearray()
    for piece in pieces:
        if (lone := line_parser.lone_request(piece)) is not None:
            requests.append(lone)
            continue
        line_parser.feed(piece)
        for request in line_parser.next_requests(len(piece) + 1):
            content = tuple(bytes(diverted[at : at + PIECE_BYTES]) for at in range(0, len(diverted), PIECE_BYTES))
            diverted.clear()
            if content and isinstance(request, Proposal):
                request.commands = (replace(request.commands[0], content=content),)
            requests.append(More(content) if content and isinstance(request, More) else request)
        if line_parser.large_content_bytes is not None and line_parser.announced():
            line_parser.divert(diverted.extend)
    return requests


def _without_counts(request: Request) -> Request:
    return BadRequest(request.why.partition(",")[0], request.close) if isinstance(request, BadRequest) else request


def _kind(request: Request) -> str:
    if isinstance(request, BadRequest):
        return request.why[:12]
    return type(request.commands[0] if isinstance(request, Proposal) else request).__name__


def run_parser(data: bytes) -> Hashable:
    """Parse a conversation at once and in chunks. The first byte is the number of chunk sizes that follow."""
    plan_bytes = data[0] % 8 if data else 0
    plan, conversation = data[1 : 1 + plan_bytes], data[1 + plan_bytes :]
    requests, whole = _requests_of([conversation])
    in_chunks, chunked = _requests_of(chunks(conversation, plan))
    # How many bytes were sent instead of those announced depends on what has arrived.
    assert [_without_counts(each) for each in requests] == [_without_counts(each) for each in in_chunks]
    diverted = _with_diverted_content(chunks(conversation, plan))
    assert [_without_counts(each) for each in diverted] == [_without_counts(each) for each in in_chunks]
    assert whole.in_request == chunked.in_request
    return (min(len(requests), 4), *map(_kind, requests[:2]), whole.in_request)


def parser_examples() -> list[bytes]:
    lines = (
        b"read file\r\n",
        b"write file 5\r\nhello\r\n",
        b"write file 5 100\r\nhello\r\nread file\r\n",
        b"write big 200\r\n" + b"0123456789" * 20 + b"\r\nread big\r\n",
        b"cas file 7 3 10\r\nabc\r\ncas file 0 0\r\n\r\n",
        b"delete file\r\ndelete file 3\r\n",
        b"append file 4 60\nmore\ntouch file 0\n",
        b"write n 1 keep\n7\ncas n 1 1 keep\n8\nincr n -3 60\ntouch n 5 3\n",
        b"once me 1 write file 3\r\nabc\r\nonce me 2 delete file 7\r\n",
        b"stat file\r\nlist\r\nlist pre\r\nstatus\r\nhelp\r\nquit\r\n",
        b"range file 2 3\r\nrange file 0 9 7\r\npage 5\r\npage 5 a pre\r\nfollow * pre\r\nunwatch\r\n",
        b"subscribe 3 pre\r\nprogress\r\nunwatch\r\ntrack\r\n",
        "write Grüße 2\r\nhi\r\n".encode(),
        b"write " + b"n" * 1024 + b" 0\r\n\r\n",
        b"info a%20b\r\ndir a/\r\ndir-page 5 a/b a/\r\ninfo-page 5\r\nfetch a 0 9 7\r\nexport a\r\n",
        b"copy a b\r\nonce me 1 rename a b\r\nrename-all a/ b/\r\ndelete-all a/\r\n",
        b'attributes 10\r\n{"a": "b"}\r\nwrite a 1\r\nx\r\nattributes 2 7\r\n{}\r\nimport-file a 1 0\r\n\r\n',
        b"begin\r\nwrite a 1\r\nx\r\nmore 100\r\n" + b"0123456789" * 10 + b"\r\ntrailer 2\r\n{}\r\ncommit\r\n",
        b"lease one 9 1 a/\r\nset-locks a 1 one 4\r\nx0-9\r\nlocks one 1\r\ncheck-lease one\r\n",
        b'attributes 9\r\n{"a": ""}\r\nset-attributes a\r\ncheck-identity a 1\r\nfind 1\r\nexcerpt a 0 9\r\n',
        b"\r\nwrong\r\n",
    )
    return [bytes([len(plan)]) + plan + line for line in lines for plan in (b"", b"\x01", b"\x03\x40")]


PARSER = Target(
    "parser",
    (parser, input_buffer, grammar),
    run_parser,
    (),
    parser_examples,
    tokens=(
        *(
            b"once me 1 ",
            b"read ",
            b"write ",
            b"cas ",
            b"delete ",
            b"append ",
            b"touch ",
            b"incr ",
            b" keep",
            b"stat ",
            b"list ",
            b"status",
            b"help",
        ),
        *(b"quit", b"\r\n", b"\n", b"\r", b" ", b"  ", b"\t", b"\0", b"-1", b"0", b"007", b"512", b"513"),
        *(b"9" * 19, b"9" * 20, b"1000000000000", b"+5", b"1_0", "٣".encode(), "\u00a0".encode(), "\u0085".encode()),
        *(b"\xff", b"\xff\xfb\x0a", b"\xff\xfa\x1f", b"\xff\xf0", b"n" * 1025, b"x" * 8192, b"%20", b"%25"),
        b"attributes 2\r\n{}\r\n",
    ),
    environment=with_constants((parser, "PIECE_BYTES", PIECE_BYTES), (input_buffer, "PIECE_BYTES", PIECE_BYTES)),
)

# ------------------------------------------------------------------------------------------ memcached


def _memcached_replies(pieces: list[bytes]) -> tuple[bytes, str]:
    """Return the replies of a server without other clients, and the state that it comes to."""
    client = Client(protocol=partial(MemcachedConversation, allow_flush=True, now=lambda: 2e9))
    for piece in pieces:
        if piece:  # An empty one would end the input.
            client.sends(piece)
    replies = client.takes_all()
    store = client.backend.store
    state = store.state_hash()
    assert restored(store.snapshot()).state_hash() == state
    return replies, state


def run_memcached(data: bytes) -> Hashable:
    """Hold a conversation at once and in chunks, as `run_parser` does."""
    plan_bytes = data[0] % 8 if data else 0
    plan, conversation = data[1 : 1 + plan_bytes], data[1 + plan_bytes :]
    replies, state = _memcached_replies([conversation])
    assert (replies, state) == _memcached_replies(chunks(conversation, plan))
    return tuple(line[:12].rstrip(b"0123456789") for line in replies.split(b"\r\n")[:3])


def memcached_examples() -> list[bytes]:
    lines = (
        b"set a 7 0 2\r\n10\r\nget a b\r\ngets a\r\nincr a 5\r\ndecr a 99\r\n",
        b"add a 0 9 1\r\nx\r\nappend a 0 0 1\r\ny\r\nprepend a 0 0 1\r\nz\r\ncas a 1 0 1 2\r\nx\r\n",
        b"replace a 0 -1 1 noreply\r\nx\r\ntouch a 5\r\ngat 0 a\r\ndelete a\r\nflush_all\r\nstats items\r\n",
        b"ms a 2 F3 T9 c k O1\r\nhi\r\nmg a v f t c k s\r\nmd a I T5\r\nmg a v\r\nmg a v\r\n",
        b"ma n N0 J5 v\r\nma n D2 MD v t\r\nmg m N30 v\r\nms m 1 MA N3 C1 I\r\nx\r\nmd YQ== b q\r\nmn\r\n",
    )
    return [bytes([len(plan)]) + plan + line for line in lines for plan in (b"", b"\x01", b"\x03\x40")]


MEMCACHED = Target(
    "memcached",
    (memcached_parser, classic_commands, meta_commands, meta_line, fields),
    run_memcached,
    (),
    memcached_examples,
    tokens=(
        *(b"set ", b"add ", b"cas ", b"get ", b"gat ", b"incr ", b"decr ", b"touch ", b"delete ", b"flush_all"),
        *(b"mg ", b"ms ", b"md ", b"ma ", b"mn", b" noreply", b"\r\n", b"\n", b" ", b"\0", b"-1", b"0", b"4294967296"),
        *(b" I", b" N9", b" R99", b" T0", b" C1", b" q", b" b", b" v", b" k", b" O1", b" MA", b" ME", b" MP", b" MR"),
        *(b"9" * 20, b"2592001", b"\xff", b"n" * 251),
    ),
    is_slow=True,
)

# ----------------------------------------------------------------------------------------------- HTTP

_STATUS = {"cluster": "demo", "id": 1, "role": "leader", "leader": 1, "servers": [{"id": 2, "lag": 5}]}


def _answer(request: Head) -> Response:
    return respond(request.method.encode(), request.raw_path, lambda: _STATUS, str)


def run_http(data: bytes) -> Hashable:
    """Parse what arrives on one connection, and answer each request. The first bytes are as in :func:`run_parser`."""
    plan_bytes = data[0] % 8 if data else 0
    plan, conversation = data[1 : 1 + plan_bytes], data[1 + plan_bytes :]
    assert parsed(*chunks(conversation, plan)) == parsed(conversation)
    parser, statuses = HttpParser(), []
    for chunk in chunks(conversation, plan):
        parser.feed(chunk)
        while parser.requests and parser.requests[0].body.is_complete:
            statuses.append(fallback.reply_to(parser, _answer)[:12])
            body = parser.requests.popleft().body
            assert sum(map(len, body.pieces)) == body.size_bytes <= len(conversation)
            parser.feed()
    return (min(len(statuses), 4), *statuses[:2], fallback.reply_to(parser, _answer)[:12])


def http_examples() -> list[bytes]:
    requests = (
        b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /status?a=b HTTP/1.1\r\nHost: x\r\n\r\nHEAD /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
        b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabcGET /none HTTP/1.1\r\nHost: x\r\n\r\n",
        b"POST /status HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
        b"GET / HTTP/1.0\r\n\r\n",
        b"CONNECT x:1 HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n",
        b"PUT / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\nx",
    )
    return [bytes([len(plan)]) + plan + each for each in requests for plan in (b"", b"\x07")]


HTTP = Target(
    "http",
    (fallback, heads, http_parser, probes),
    run_http,
    (),
    http_examples,
    tokens=(
        *(b"GET ", b"HEAD ", b"POST ", b"CONNECT ", b"/health", b"/status", b"/metrics", b"/", b"?", b" HTTP/1.1\r\n"),
        *(b" HTTP/1.0\r\n", b"Host: x\r\n", b"Content-Length: ", b"Transfer-Encoding: chunked\r\n", b"\r\n", b"\n"),
        *(
            b"Connection: close\r\n",
            b"Upgrade: h2c\r\n",
            b"Expect: 100-continue\r\n",
            b"\0",
            b"\xff",
            b": ",
            b"0\r\n\r\n",
        ),
    ),
)

# --------------------------------------------------------------------------------------- configuration


def run_config(data: bytes) -> Hashable:
    """Parse the text of a file. Data that isn't UTF-8 is read as Latin-1, because `load_config` would refuse it."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        text = data.decode("latin-1")
    found = parse_config(text)
    assert parse_config(found.to_json()) == found
    for server in found.servers:
        assert found.server(server.server_id) is server
        for address in server.addresses.values():
            assert Address.parse(str(address)) == address
            assert str(address).isprintable()
            address.host.encode("idna")
    return len(found.servers), found.forward, found.heartbeat_us == 60_000


_SERVER = '{"id": %d, "client": "127.0.0.1:808%d", "http": "[::1]:818%d", "peer": "host.example:908%d"}'


def config_examples() -> list[bytes]:
    servers = ", ".join(_SERVER % (number, number, number, number) for number in (1, 2, 3))
    whole = (
        f'{{"cluster": "demo", "servers": [{servers}], "election_timeout_ms": [300, 600], "heartbeat_ms": 60,'
        ' "max_file_bytes": 67108864, "request_timeout": 15, "snapshot_log_bytes": 67108864, "forward": true,'
        ' "idle_timeout": 0, "request_progress_timeout": 60.5}'
    )
    return [
        whole.encode(),
        f'{{"cluster": "Größe", "servers": [{_SERVER % (1, 1, 1, 1)}]}}'.encode(),
        b"1 127.0.0.1 8080\n2 127.0.0.1 8081 # the second\n\n3 ::1 8082\n",
    ]


CONFIG = Target(
    "config",
    (addresses, json_format, list_format, servers, tls),
    run_config,
    (ConfigError,),
    config_examples,
    tokens=(
        *(b'"cluster": ', b'"servers": ', b'"election_timeout_ms": ', b'"heartbeat_ms": ', b'"max_file_bytes": '),
        *(b'"request_timeout": ', b'"snapshot_log_bytes": ', b'"forward": ', b'"idle_timeout": ', b'"id": '),
        *(b'"client": ', b'"http": ', b'"peer": ', b"true", b"false", b"null", b"NaN", b"-Infinity", b"1e999", b"-0"),
        *(b"[", b"]", b"{", b"}", b",", b":", b'"', b"[" * 1500, b"1" * 500, b"0.0001", b"1e3", b"\\ud800", b"\\u0000"),
        *(b"#", b"\n", b"\r", b"\xc2\x85", b"\xe2\x80\xa8", b"[::1]:80", b"a:b:c", b":80", b"x:65536", b"\xef\xbb\xbf"),
    ),
)
