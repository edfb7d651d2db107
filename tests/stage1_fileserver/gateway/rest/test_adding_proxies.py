"""Every kind of change works behind real proxies that add headers, or frame requests anew, by themselves."""

import json
from contextlib import ExitStack

import attrs
import pytest

from tests.support import ports
from tests.support.gateway import Web
from tests.support.proxies import running_proxy

pytestmark = pytest.mark.full
CONFIGURATIONS = {
    # The module for slices adds Range to every request, whatever its method.
    "nginx": """
        proxy_cache_path {directory}/cache keys_zone=files:1m;
        server {{
            listen 127.0.0.1:{port};
            location / {{
                client_max_body_size 0;
                slice 1m;
                proxy_cache files;
                proxy_cache_key $uri$is_args$args$slice_range;
                proxy_set_header Range $slice_range;
                proxy_set_header Host $http_host;
                proxy_http_version 1.1;
                proxy_pass http://127.0.0.1:{target};
            }}
        }}""",
    "caddy": """
        http://127.0.0.1:{port} {{
            encode gzip
            reverse_proxy 127.0.0.1:{target}
        }}""",
    "haproxy": """
        listen files
            mode http
            timeout connect 30s
            timeout client 30s
            timeout server 30s
            bind 127.0.0.1:{port}
            option forwardfor
            option originalto
            compression algo gzip
            server one 127.0.0.1:{target}
""",
}


@pytest.fixture(params=CONFIGURATIONS)
def proxy(request, web, tmp_path):
    with ExitStack() as stack:
        reserved = ports.reserve()
        stack.callback(reserved.release)
        text = CONFIGURATIONS[request.param].format(directory=tmp_path, port=reserved.first, target=web.port)
        stack.enter_context(running_proxy(request.param, text, reserved.first, tmp_path))
        yield attrs.evolve(web, port=reserved.first)


def test_changes_pass_and_keep_their_conditions(proxy: Web, path: str) -> None:
    name = path.removeprefix("/files/")
    content = b"compressible " * 100_000
    etag = proxy("PUT", path, content, If_None_Match="*").etag
    assert proxy("GET", path).body == content
    assert proxy("PUT", path, b"1", If_None_Match="*").status == 412
    assert [proxy("PUT", path, b"1", If_Match=etag).status for _ in range(2)] == [200, 412]
    assert proxy("POST", f"{path}?append", iter([b"0"])).status == 200
    assert proxy("POST", f"{path}?incr=2").body == b"12"
    assert proxy("PATCH", path, Expires_In="600").status == 200
    assert proxy("POST", "/transaction", json.dumps({"steps": [{"do": "incr", "path": name}]})).status == 200
    assert proxy("COPY", path, Destination=f"{path}-old/a").status == 201
    assert proxy("MOVE", f"{path}-old/", Destination=f"{path}-new/").status < 300
    assert proxy("GET", f"/get?key={name}-new/a").body == b"13"
    token = proxy("POST", f"/locks/{name}.lock?expires_in=600").json["token"]
    assert proxy("PATCH", f"/locks/{name}.lock?token={token}&expires_in=600").status == 204
    assert proxy("DELETE", f"/locks/{name}.lock?token={token}").status == 204
    assert proxy("DELETE", f"/files?prefix={name}-new/").status < 300
    assert proxy("DELETE", path).status == 204
    assert proxy.paths(name) == []


def test_an_empty_file_can_be_read(proxy: Web, path: str) -> None:
    etag = proxy("PUT", path, b"").etag
    answer = proxy("GET", path)
    assert (answer.status, answer.body, answer.etag) == (200, b"", etag)
