"""More transfers and connections than a server with 512 MiB can serve at once, with the shipped constants.

Some tests sleep, because their subject is a client that takes its time.
"""

import socket
import struct
import time
from base64 import b64encode
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path
from random import Random
from threading import Barrier, Event

import pytest

from tests.support.forms import CONTENT_TYPE, form_body
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS
from tests.support.s3.public_bucket import PublicBucket, response_on, status_on
from tests.support.small_machines import MIB, small_cluster, surviving

pytestmark = [pytest.mark.slow, pytest.mark.linux("cgroups"), pytest.mark.timeout(280)]

STREAMS = 150
"""More than the server has slots, for uploads or for downloads."""
CONTENT = Random(0).randbytes(2_000_000)
PIECE_BYTES = 50_000
EXPECT = "Expect: 100-continue"
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"


@pytest.fixture
def site():
    with small_cluster() as running:
        yield running


@pytest.fixture
def bucket(site):
    created = PublicBucket(site)
    created.store("source", CONTENT)
    with surviving(site):
        yield created


def outcomes(transfer, count=STREAMS):
    """Call a function with each number, all at once. Count the results and the errors."""
    start = Barrier(count)

    def attempt(number):
        start.wait()
        try:
            return transfer(number)
        except Exception as error:  # noqa: BLE001 - the test fails with all of them
            return repr(error)

    with ThreadPoolExecutor(count) as threads:
        return Counter(threads.map(attempt, range(count)))


def pieces(content):
    return (content[start : start + PIECE_BYTES] for start in range(0, len(content), PIECE_BYTES))


def assert_all_stored(bucket, prefix):
    assert [number for number in range(STREAMS) if bucket.read(f"{prefix}{number}") != CONTENT] == []


def open_files(site):
    return sum(len([*Path(f"/proc/{pid}/fd").iterdir()]) for pid in site.machines[0].group.pids())


def reset_on_close(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


@pytest.mark.parametrize("first", ["download", "upload"])
def test_downloads_that_are_piped_into_uploads_do_not_deadlock(bucket, first):
    # Each copy holds the slot of one transfer while it waits for that of the other.
    def copy(number):
        with bucket.connect() as source, bucket.connect() as target:
            head = bucket.put(f"copies/{number}", len(CONTENT))
            if first == "upload":
                target.sendall(head)
            source.sendall(bucket.get("source"))
            with response_on(source) as download:
                if download.status != 200:
                    return f"download {download.status}"
                if first == "download":
                    target.sendall(head)
                while piece := download.read(PIECE_BYTES):
                    target.sendall(piece)
            return status_on(target)

    assert outcomes(copy) == {200: STREAMS}
    assert_all_stored(bucket, "copies/")


def test_every_upload_that_waits_for_100_continue_gets_it(bucket):
    have_asked = Barrier(STREAMS, timeout=PATIENCE_SECONDS)

    def upload(number):
        with bucket.connect() as connection:
            connection.sendall(bucket.put(f"asked/{number}", len(CONTENT), EXPECT))
            have_asked.wait()
            interim = connection.recv(len(CONTINUE))
            if interim != CONTINUE:
                return interim
            connection.sendall(CONTENT)
            return status_on(connection)

    assert outcomes(upload) == {200: STREAMS}
    assert_all_stored(bucket, "asked/")


def test_queued_uploads_may_stop_waiting_for_100_continue(bucket):
    # curl, botocore and Go send the body after a second anyway.
    have_asked = Barrier(STREAMS, timeout=PATIENCE_SECONDS)

    def upload(number):
        with bucket.connect() as connection:
            connection.sendall(bucket.put(f"impatient/{number}", len(CONTENT), EXPECT))
            have_asked.wait()
            connection.sendall(CONTENT)
            return status_on(connection)

    assert outcomes(upload) == {200: STREAMS}
    assert_all_stored(bucket, "impatient/")


@pytest.mark.parametrize("keys", [280, 1000], ids=["arrives with its head", "largest"])
def test_parallel_bulk_deletes_take_little_memory_and_return_it(site, bucket, keys):
    objects = "".join(f"<Object><Key>logs/2026/part-{number:05}.json</Key></Object>" for number in range(keys))
    body = f"<Delete>{objects}</Delete>".encode()
    machine = site.machines[0]
    before_bytes = machine.peak_bytes = machine.group.anonymous_bytes()

    def delete(_number):
        with bucket.connect() as connection:
            connection.settimeout(200)
            connection.sendall(bucket.delete_objects(body))
            return status_on(connection)

    assert outcomes(delete, 100) == {200: 100}
    assert machine.peak_bytes - before_bytes < 64 * MIB


def test_uploads_of_unknown_length_are_limited_too(site, bucket):
    credentials = b64encode(f"admin:{site.admin_token}".encode()).decode()
    port = site.machines[0].port + 100

    def upload(number):
        with closing(HTTPSConnection("127.0.0.1", port, timeout=PATIENCE_SECONDS, context=bucket.context)) as http:
            headers = {"Authorization": f"Basic {credentials}"}
            http.request("PUT", f"/files/pub/chunked/{number}", pieces(CONTENT), headers)
            return http.getresponse().status

    assert outcomes(upload) == {201: STREAMS}
    assert_all_stored(bucket, "chunked/")


@pytest.mark.parametrize("ending", ["close", "reset"])
def test_abandoned_transfers_store_nothing_and_keep_no_slot(site, bucket, ending):
    files_before = open_files(site)
    with ExitStack() as connections:
        for number in range(STREAMS):
            for request in (bucket.put(f"abandoned/{number}", len(CONTENT)) + CONTENT[:40_000], bucket.get("source")):
                connection = connections.enter_context(bucket.connect())
                connection.sendall(request)
                if ending == "reset":
                    reset_on_close(connection)
    # The gateway may keep some connections to the server for later.
    until(lambda: open_files(site) < files_before + STREAMS, PATIENCE_SECONDS)

    def upload_and_download(number):
        with bucket.connect() as connection:
            connection.sendall(bucket.put(f"later/{number}", len(CONTENT)) + CONTENT)
            status = status_on(connection)
        with bucket.connect() as connection:  # An upload that has waited closes its connection.
            connection.sendall(bucket.get(f"later/{number}"))
            with response_on(connection) as download:
                return status, download.read() == CONTENT

    assert outcomes(upload_and_download) == {(200, True): STREAMS}
    assert bucket.sizes("abandoned/") == {}


def test_slow_uploads_are_not_cut_and_do_not_block_other_requests(bucket):
    have_begun = Barrier(STREAMS + 1, timeout=PATIENCE_SECONDS)
    may_hurry = Event()

    def upload(number):
        with bucket.connect() as connection:
            connection.sendall(bucket.put(f"slow/{number}", len(CONTENT)))
            have_begun.wait()
            sent_bytes = 0
            while not may_hurry.wait(0.5):
                sent_bytes += connection.send(CONTENT[sent_bytes : sent_bytes + 10_000])
            connection.sendall(CONTENT[sent_bytes:])
            return status_on(connection)

    with ThreadPoolExecutor(1) as thread:
        uploads = thread.submit(outcomes, upload)
        try:
            have_begun.wait()
            time.sleep(12)  # Longer than a silent client may keep a slot that others want.
            bucket.store("small", b"hello")  # boto3 sends this in chunks, without Content-Length.
            assert bucket.read("small") == b"hello"
            assert bucket.read("source") == CONTENT
        finally:
            may_hurry.set()
        assert uploads.result() == {200: STREAMS}


def test_browsers_on_slow_links_post_forms_without_being_refused(bucket):
    have_begun = Barrier(STREAMS, timeout=PATIENCE_SECONDS)
    fields = bucket.s3.generate_presigned_post("pub", "forms/${filename}")["fields"]

    def post(number):
        body = form_body(fields, CONTENT, filename=str(number))
        head = bucket.head("POST", "/pub", f"Content-Type: {CONTENT_TYPE}", f"Content-Length: {len(body)}")
        with bucket.connect() as connection:
            connection.sendall(head + body[:PIECE_BYTES])
            have_begun.wait()
            hurry_at = time.monotonic() + 12
            sent_bytes = 1_500_000  # More than the gateway collects before it streams a file of unknown size.
            connection.sendall(body[PIECE_BYTES:sent_bytes])
            while time.monotonic() < hurry_at:
                time.sleep(0.5)
                sent_bytes += connection.send(body[sent_bytes : sent_bytes + 10_000])
            connection.sendall(body[sent_bytes:])
            return status_on(connection)

    assert outcomes(post) == {204: STREAMS}
    assert_all_stored(bucket, "forms/")


def test_visitors_on_slow_links_get_whole_downloads_while_others_wait(bucket):
    have_asked = Barrier(STREAMS, timeout=PATIENCE_SECONDS)

    def download(_number):
        with bucket.connect_as_from_afar() as connection:
            connection.sendall(bucket.head("GET", "/pub/source"))
            have_asked.wait()
            hurry_at = time.monotonic() + 12
            with response_on(connection) as response:
                received = b""
                while time.monotonic() < hurry_at:
                    received += response.read(5000)  # 400 kbit/s, as on a poor mobile network.
                    time.sleep(0.1)
                return response.status, received + response.read() == CONTENT

    assert outcomes(download) == {(200, True): STREAMS}


def test_a_pool_may_open_1000_connections_before_it_uses_any(bucket):
    with ExitStack() as stack:
        pool = [stack.enter_context(bucket.connect()) for _ in range(1000)]
        for number, connection in enumerate(pool):
            connection.sendall(bucket.put(f"pooled/{number}", 4000) + CONTENT[:4000])
        assert Counter(map(status_on, pool)) == {200: 1000}
    assert Counter(bucket.sizes("pooled/").values()) == {4000: 1000}


def test_preconnected_sockets_still_work_after_a_while(bucket):
    # A browser connects when it expects a click, and discards unused sockets after ten seconds or more.
    with ExitStack() as stack:
        sockets = [stack.enter_context(bucket.connect()) for _ in range(600)]
        time.sleep(12)
        for connection in sockets:
            connection.sendall(bucket.head("HEAD", "/pub/source"))
        assert Counter(connection.recv(12) for connection in sockets) == {b"HTTP/1.1 200": 600}


def test_one_thread_may_open_80_downloads_before_it_reads_any(bucket):
    with ExitStack() as stack:
        responses = []
        for _ in range(80):
            connection = stack.enter_context(bucket.connect())
            connection.sendall(bucket.get("source"))
            responses.append(stack.enter_context(response_on(connection)))
        assert Counter(each.read() == CONTENT for each in responses) == {True: 80}


def test_small_uploads_of_boto3_do_not_wait_behind_large_ones(bucket):
    # Over TLS, boto3 sends chunks without a Content-Length.
    with ExitStack() as stack:
        slow = [stack.enter_context(bucket.connect()) for _ in range(STREAMS)]
        for number, connection in enumerate(slow):
            connection.sendall(bucket.put(f"slow/{number}", len(CONTENT)) + CONTENT[:PIECE_BYTES])
        with ThreadPoolExecutor(1) as thread:
            stored = [thread.submit(bucket.store, f"thumbnail-{size}", bytes(size)) for size in (10, 10_000, 60_000)]
            for offset in range(PIECE_BYTES, PIECE_BYTES + 60):
                if not stored[-1].done():
                    time.sleep(0.5)
                    for connection in slow:
                        connection.sendall(CONTENT[offset : offset + 1])
            assert all(each.done() and not each.exception() for each in stored)
