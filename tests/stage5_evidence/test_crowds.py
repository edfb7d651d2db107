"""Real programs with their defaults, as a crowd on servers that have 512 MiB and the shipped constants."""

import os
import struct
import subprocess
import time
import zlib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle
from random import Random
from threading import Event

import pytest

from tests.support.browser import chromium
from tests.support.distant_network import distant_network
from tests.support.markers import needs
from tests.support.s3.public_bucket import S3_OFFSET, PublicBucket
from tests.support.s3_clients import s3_client
from tests.support.small_machines import small_cluster, surviving

pytestmark = [pytest.mark.linux("cgroups"), pytest.mark.timeout(900)]

FILES = 300
FILE_BYTES = 1_000_000
VISITORS = 100
IMAGES = 20
IMAGE_PIXELS = 140
"""The width and height of a thumbnail of 20 kB."""
COUNT_SHOWN = f"[...document.images].filter(image => image.naturalWidth === {IMAGE_PIXELS}).length"


@pytest.fixture(params=[1, 3], ids=["one server", "three servers"])
def site(request):
    with small_cluster(request.param) as running:
        yield running


@pytest.fixture
def bucket(site):
    return PublicBucket(site)


@contextmanager
def writing_meanwhile(site, bucket):
    """Write through each server in turn during the block, without retries, and expect every write to succeed."""
    clients = [
        site.enter_context(s3_client(machine.port + S3_OFFSET, "admin", bucket.secret_key, site.tls.ca))
        for machine in site.machines
    ]
    has_ended = Event()

    def write():
        for client in cycle(clients):
            client.put_object(Bucket="pub", Key="meanwhile", Body=b"hello")
            if has_ended.wait(0.1):
                return

    with ThreadPoolExecutor(1) as thread:
        writes = thread.submit(write)
        try:
            yield
        finally:
            has_ended.set()
        writes.result()


def file_content(number):
    return Random(number).randbytes(FILE_BYTES)


@needs("s5cmd")
def test_s5cmd_uploads_300_files_without_a_retry(site, bucket, tmp_path):
    for number in range(FILES):
        (tmp_path / f"{number}.bin").write_bytes(file_content(number))
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "SSL_CERT_FILE": str(site.tls.ca),
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": "admin",
        "AWS_SECRET_ACCESS_KEY": bucket.secret_key,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    endpoint = f"https://127.0.0.1:{site.machines[-1].port + S3_OFFSET}"
    # At this level, s5cmd also prints the errors that it retries.
    command = ["s5cmd", "--log", "debug", "--endpoint-url", endpoint, "cp", "*.bin", "s3://pub/files/"]
    with surviving(site), writing_meanwhile(site, bucket):
        done = subprocess.run(command, cwd=tmp_path, env=environment, text=True, capture_output=True, check=False)
        complaints = [line for line in (done.stdout + done.stderr).splitlines() if not line.startswith("cp ")]
        assert complaints == []
        assert done.returncode == 0
    assert [number for number in range(FILES) if bucket.read(f"files/{number}.bin") != file_content(number)] == []


def thumbnail(seed):
    """Return a PNG image of grey noise."""

    def chunk(kind, data):
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    noise = Random(seed)
    rows = b"".join(b"\0" + noise.randbytes(IMAGE_PIXELS) for _ in range(IMAGE_PIXELS))
    header = struct.pack(">IIBBBBB", IMAGE_PIXELS, IMAGE_PIXELS, 8, 0, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", header) + chunk(b"IDAT", zlib.compress(rows)) + chunk(b"IEND", b"")


def test_100_visitors_in_chromium_see_every_image_of_a_gallery(site, bucket):
    for number in range(IMAGES):
        bucket.store(f"{number}.png", thumbnail(number), "image/png")
    failures = Counter()
    ports = [machine.port + S3_OFFSET for machine in site.machines]
    with surviving(site), distant_network(ports) as network, chromium("--ignore-certificate-errors") as browser:
        # A context shares no connection and no cache with the others.
        pages = [browser.new_context().new_page() for _ in range(VISITORS)]
        gallery = "".join(f'<img src="https://127.0.0.1:{network.port}/pub/{number}.png">' for number in range(IMAGES))
        for page in pages:
            page.set_default_timeout(300_000)
            page.on("requestfailed", lambda request: failures.update([request.failure]))
            page.evaluate(
                """gallery => {
                    window.show = () => (document.body.innerHTML = gallery);
                }""",
                gallery,
            )
        with writing_meanwhile(site, bucket):
            # Playwright reaches the pages one by one, so they agree on a time.
            start_ms = (time.time() + 5) * 1000
            for page in pages:
                page.evaluate("start => setTimeout(show, start - Date.now())", start_ms)
            for page in pages:
                page.wait_for_function(
                    "document.images.length && [...document.images].every(image => image.complete)", polling=500
                )
        assert failures == {}
        assert sum(page.evaluate(COUNT_SHOWN) for page in pages) == VISITORS * IMAGES
        assert network.connections_max >= 4 * VISITORS, "the visitors didn't come as a crowd"
