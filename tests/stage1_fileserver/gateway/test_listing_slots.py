"""Each kind of long listing needs the slot of a large download before it is fetched."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from fileserver.client import Client
from fileserver.config import Address, ClusterConfig, ServerConfig
from fileserver.gateway.asyncio_channel import open_channel
from fileserver.gateway.http.guard import Guard
from fileserver.gateway.http.transfer_limiter import TransferLimiter, TransferLimiters
from fileserver.gateway.rest.app import RestApi, rest_upstreams
from fileserver.gateway.s3.app import S3Api, s3_upstreams
from fileserver.host.http.limits import ConnectionLimits
from fileserver.host.http.origins import Origins
from tests.support.gateway import Web, alone, serving, web_next_to

pytestmark = pytest.mark.full

LISTINGS = {
    "rest": ["/files?prefix={}/", "/sizes?prefix={}/", "/buckets/{}?usage", "/versions/{}/x", "/deleted?prefix={}/"],
    "s3": ["/{}", "/{}?list-type=2", "/{}?versions", "/{}?uploads"],
}
LIMITED = {"rest": ["/files?limit=250", "/versions/long/x?limit=250"], "s3": ["/long?max-keys=250"]}
OVERVIEWS = {"rest": ["/buckets", "/rules", "/files?delimiter=/"], "s3": ["/"]}


@pytest.fixture(params=LISTINGS)
def kind(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def filled() -> Iterator[Web]:
    """A server with one bucket whose listings are all short, and one whose listings are all long."""
    with alone() as client_port, web_next_to(client_port) as web, Client([f"127.0.0.1:{client_port}"]) as client:
        for bucket, count in (("short", 50), ("long", 300)):
            client.keep(f"{bucket}/", days=1)
            web.write(*(f"{bucket}/{folder}{number}" for folder in ("", "gone/") for number in range(count)))
            web.write(*[f"{bucket}/x"] * count)
            assert web("DELETE", f"/files?prefix={bucket}/gone/").status == 204
        yield web


@pytest.fixture
def crowded(filled: Web, kind: str) -> Iterator[Web]:
    """A port that has neither a free slot for a large download nor room in that queue."""
    address = Address("127.0.0.1", filled.client_port)
    config = ClusterConfig(
        cluster="alone", servers=(ServerConfig(1, address, Address("127.0.0.1", 1), Address("127.0.0.1", 2)),)
    )
    new_upstreams = s3_upstreams if kind == "s3" else rest_upstreams
    upstreams = new_upstreams(config, lambda *_: open_channel(address.host, address.port))
    guard = Guard(Origins(config), upstreams.status)
    api = S3Api(config, upstreams, guard) if kind == "s3" else RestApi(config, 1, upstreams, guard, probe=None)
    limiters = TransferLimiters.for_memory()._replace(large_downloads=TransferLimiter("full", 0, waiting_max=0))
    with serving(api, ConnectionLimits(), 1, upstreams.close, transfer_limiters=limiters) as (port, _):
        yield Web(port, filled.client_port)


def test_only_long_listings_need_a_slot(crowded: Web, kind: str) -> None:
    short = [*(each.format("short") for each in LISTINGS[kind]), *LIMITED[kind], *OVERVIEWS[kind]]
    long = [each.format("long") for each in LISTINGS[kind]]
    if kind == "rest":
        long.append("/log")
    else:
        for bucket in ["short"] + ["long"] * 300:
            assert crowded("POST", f"/{bucket}/upload?uploads").status == 200
    expected = dict.fromkeys(long, 503) | dict.fromkeys(short, 200)
    assert {target: crowded("GET", target).status for target in expected} == expected


@pytest.mark.parametrize("kind", ["s3"])
def test_parts_are_listed_without_the_slot_of_a_large_download(crowded: Web) -> None:
    begun = crowded("POST", "/short/parts?uploads").body.decode()
    upload_id = begun.partition("<UploadId>")[2].partition("<")[0]
    assert crowded("GET", f"/short/parts?uploadId={upload_id}").status == 200


@pytest.mark.parametrize("kind", ["rest"])
def test_only_long_listings_of_the_past_need_a_slot(crowded: Web) -> None:
    version = crowded("GET", "/files?limit=1").json["version"]
    assert crowded("GET", f"/files?prefix=long/&at={version}").status == 503
    assert len(crowded("GET", f"/files?prefix=short/&at={version}").json["files"]) == 51


@pytest.mark.parametrize("kind", ["rest"])
def test_a_few_files_are_deleted_by_prefix_without_a_slot(crowded: Web) -> None:
    crowded.write("100%", "100 days")
    assert crowded("DELETE", "/files?prefix=100%25*").status == 204
    assert crowded.paths("100") == [" days"]
