"""Each kind of long listing needs the slot of a large download before it is fetched."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from fileserver.config import Address, ClusterConfig, ServerConfig
from fileserver.gateway.asyncio_channel import open_channel
from fileserver.gateway.http.guard import Guard
from fileserver.gateway.http.transfer_limiter import TransferLimiter, TransferLimiters
from fileserver.gateway.rest.app import RestApi, rest_upstreams
from fileserver.gateway.s3.app import S3Api, s3_upstreams
from fileserver.host.http.limits import ConnectionLimits
from fileserver.host.http.origins import Origins
from tests.support.gateway import Web, serving

pytestmark = pytest.mark.full

LONG = {
    "rest": ["/files", "/log", "/versions/slots/x", "/deleted", "/sizes", "/rules", "/buckets", "/buckets/slots?usage"],
    "s3": ["/", "/slots", "/slots?list-type=2", "/slots?versions", "/slots?uploads", "/slots/x?uploadId=u"],
}
SHORT = {"rest": ["/files?limit=250", "/versions/slots/x?limit=250"], "s3": ["/slots?max-keys=250"]}


@pytest.fixture(params=LONG)
def kind(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def crowded(web: Web, kind: str) -> Iterator[Web]:
    """A port that has neither a free slot nor room in its queues."""
    web.write("slots/x")
    address = Address("127.0.0.1", web.client_port)
    config = ClusterConfig(
        cluster="alone", servers=(ServerConfig(1, address, Address("127.0.0.1", 1), Address("127.0.0.1", 2)),)
    )
    new_upstreams = s3_upstreams if kind == "s3" else rest_upstreams
    upstreams = new_upstreams(config, lambda *_: open_channel(address.host, address.port))
    guard = Guard(Origins(config), upstreams.status)
    api = S3Api(config, upstreams, guard) if kind == "s3" else RestApi(config, 1, upstreams, guard, probe=None)
    limiters = TransferLimiters(*(TransferLimiter(each, 0, waiting_max=0) for each in TransferLimiters._fields))
    with serving(api, ConnectionLimits(), 1, upstreams.close, transfer_limiters=limiters) as (port, _):
        yield Web(port, web.client_port)


def test_only_long_listings_need_a_slot(crowded: Web, kind: str) -> None:
    expected = dict.fromkeys(LONG[kind], 503) | dict.fromkeys(SHORT[kind], 200)
    assert {target: crowded("GET", target).status for target in expected} == expected
