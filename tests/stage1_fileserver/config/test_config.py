"""Configurations, and the one line that each mistake in one gets."""

import json
import pickle
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import attrs
import pytest

from fileserver.config import (
    PORTS,
    Address,
    ClusterConfig,
    ConfigError,
    ServerConfig,
    load_config,
    local_cluster,
    parse_config,
    server_at,
    with_s3,
)
from fileserver.config.addresses import is_loopback, parse_hosts, resolve
from raftnode.network.tls.files import TlsFiles

pytestmark = pytest.mark.covered

Document = dict[str, Any]


def server(number: int) -> Document:
    return {
        "id": number,
        "client": f"127.0.0.1:{8079 + number}",
        "http": f"127.0.0.1:{8179 + number}",
        "peer": f"127.0.0.1:{9079 + number}",
    }


def document(**changes: Any) -> Document:
    """A complete configuration with three servers."""
    return {
        "cluster": "demo",
        "servers": [server(1), server(2), server(3)],
        "election_timeout_ms": [300, 600],
        "heartbeat_ms": 60,
        "max_file_bytes": 67108864,
        "request_timeout": 15,
        "snapshot_log_bytes": 67108864,
        "forward": True,
        **changes,
    }


def without(value: Document, key: str) -> Document:
    return {name: each for name, each in value.items() if name != key}


def test_the_other_ports_of_a_server_follow_from_its_client_port() -> None:
    ports = [8085, 8185, 9085, 8285]
    assert server_at(6, Address("a", 8085), has_memcached=True) == ServerConfig(6, *(Address("a", p) for p in ports))
    assert server_at(6, Address("a", 8085), has_memcached=False).memcached is None


def test_a_complete_configuration() -> None:
    config = parse_config(json.dumps(document()))
    assert config.cluster == "demo"
    assert config.server(2) == ServerConfig(
        2, Address("127.0.0.1", 8081), Address("127.0.0.1", 8181), Address("127.0.0.1", 9081)
    )
    assert (config.election_timeout_min_us, config.election_timeout_max_us) == (300_000, 600_000)
    assert config.heartbeat_us == 60_000
    assert config.max_file_bytes == config.snapshot_log_bytes == 64 * 1024 * 1024
    assert config.request_timeout_us == 15_000_000
    assert config.forward is True


def test_the_memory_for_content_is_written_only_if_it_is_set() -> None:
    """Release 0.2.0 refuses the key."""
    assert "content_memory_bytes" not in parse_config(json.dumps(document())).to_json()
    config = parse_config(json.dumps(document(content_memory_bytes=0)))
    assert parse_config(config.to_json()).content_memory_bytes == 0


def test_the_defaults() -> None:
    full = parse_config(json.dumps(document(max_file_bytes=1 << 30)))
    assert parse_config(json.dumps({"cluster": "demo", "servers": document()["servers"]})) == full
    assert full.content_memory_bytes is None
    assert full.idle_timeout_us == 0
    assert full.request_progress_timeout_us == 60_000_000


def test_a_port_for_memcached_is_optional() -> None:
    config = parse_config(json.dumps(document(servers=[server(1) | {"memcached": "127.0.0.1:8280"}, server(2)])))
    assert [each.memcached for each in config.servers] == [Address("127.0.0.1", 8280), None]
    assert parse_config(config.to_json()) == config


def test_every_setting_is_read() -> None:
    text = json.dumps(
        document(
            election_timeout_ms=[1000, 2000.5],
            heartbeat_ms=99.5,
            max_file_bytes=1,
            request_timeout=0.25,
            snapshot_log_bytes=2,
            forward=False,
            allow_flush=True,
            http_hosts=["files.example.com", "*"],
            idle_timeout=3,
            request_progress_timeout=4,
        )
    )
    servers = parse_config(json.dumps(document())).servers
    assert parse_config(text) == ClusterConfig(
        cluster="demo",
        servers=servers,
        election_timeout_min_us=1_000_000,
        election_timeout_max_us=2_000_500,
        heartbeat_us=99_500,
        max_file_bytes=1,
        request_timeout_us=250_000,
        snapshot_log_bytes=2,
        forward=False,
        allow_flush=True,
        http_hosts=("files.example.com", "*"),
        idle_timeout_us=3_000_000,
        request_progress_timeout_us=4_000_000,
    )


def test_servers_are_sorted_by_id() -> None:
    config = parse_config(json.dumps(document(servers=[server(3), server(1)])))
    assert [each.server_id for each in config.servers] == [1, 3]


def test_a_written_configuration_can_be_read() -> None:
    config = local_cluster(nodes=5, host="::1", port=7000, name="five")
    odd = attrs.evolve(config, heartbeat_us=12_345, idle_timeout_us=1_500_000, http_hosts=("files",))
    odd = attrs.evolve(odd, backup_age_max_seconds=0, metric_names=True, encrypted_disks=True)
    odd = attrs.evolve(odd, new_cluster=False, access_log=True, slow_request_us=250_000, log_file_bytes=0)
    assert parse_config(config.to_json()) == config
    assert parse_config(odd.to_json()) == odd
    assert '"heartbeat_ms": 60,' in config.to_json()


def test_tls_for_all_ports_or_single_ones(tmp_path: Path) -> None:
    tls = {"cert": "{id}.pem", "key": "/{id}.key", "ca": "ca.pem", "http": {"cert": "web.pem"}, "memcached": False}
    (tmp_path / "cluster.json").write_text(json.dumps(document(tls=tls)))
    config = load_config(tmp_path / "cluster.json")
    assert config.tls_files("client", 2) == TlsFiles(tmp_path / "2.pem", "/2.key", tmp_path / "ca.pem")
    assert config.tls_files("http", 2) == TlsFiles(tmp_path / "web.pem", "/2.key", tmp_path / "ca.pem")
    assert config.tls_of("memcached") is None
    assert config.tls_files("memcached", 2) is None
    assert (config.tls_key("client", "cert"), config.tls_key("http", "cert")) == ("tls.cert", "tls.http.cert")
    assert parse_config(config.to_json()) == config
    only_web = parse_config(json.dumps(document(tls={"http": {"cert": "web.pem"}})))
    assert [port for port in PORTS if only_web.tls_of(port)] == ["http", "s3"]
    assert only_web.tls_key("s3", "cert") == "tls.http.cert"
    assert parse_config(json.dumps(document(tls=tls | {"s3": False}))).tls_of("s3") is None
    assert not any(map(parse_config(json.dumps(document())).tls_of, PORTS))


def test_a_later_member_has_the_usual_s3_port_if_the_first_ones_have_one() -> None:
    first, second, later, high = parse_config("1 a 8080\n2 b 8080\n3 c 8080\n4 d 8080").servers
    high = attrs.evolve(high, client=Address("d", 65300))
    config = parse_config(json.dumps(document(servers=[server(1) | {"s3": "a:80"}, server(2)])))
    assert parse_config(config.to_json()) == config
    assert with_s3(config.server(1)).s3 == Address("a", 80)
    found = [config.completed(each).s3 for each in (first, second, later, high)]
    assert found == [Address("a", 80), None, Address("c", 8380), None]
    assert parse_config("1 a 8080").completed(later).s3 is None
    with pytest.raises(ConfigError, match='too high; give it an address "s3"'):
        with_s3(high)


def test_a_plain_list_of_servers() -> None:
    text = "# the machines of room 4\n\n 2 beta 8080  # the old one\n1 alpha 8080\n"
    assert parse_config(text).servers == (
        ServerConfig(1, Address("alpha", 8080), Address("alpha", 8180), Address("alpha", 9080)),
        ServerConfig(2, Address("beta", 8080), Address("beta", 8180), Address("beta", 9080)),
    )


@pytest.mark.parametrize("host", ["::1", "[::1]"])
def test_a_plain_list_with_ipv6_addresses(host: str) -> None:
    (server,) = parse_config(f"1 {host} 8080").servers
    assert server.peer == Address("::1", 9080)


@pytest.mark.parametrize(
    ("change", "key"),
    [
        (lambda value: without(value, "cluster"), "cluster: is missing"),
        (lambda value: without(value, "servers"), "servers: is missing"),
        (lambda value: value | {"hartbeat_ms": 60}, "hartbeat_ms: is not a key"),
        (lambda value: value | {"cluster": ""}, "cluster:"),
        (lambda value: value | {"cluster": "a\nb"}, "cluster:"),
        (lambda value: value | {"cluster": "x" * 201}, "cluster:"),
        (lambda value: value | {"cluster": 5}, "cluster:"),
        (lambda value: value | {"servers": []}, "servers:"),
        (lambda value: value | {"servers": {}}, "servers:"),
        (lambda value: value | {"servers": [1]}, "servers[0]:"),
        (lambda value: value | {"servers": [without(server(1), "peer")]}, "servers[0].peer: is missing"),
        (lambda value: value | {"servers": [server(1) | {"port": 1}]}, "servers[0].port: is not a key"),
        (lambda value: value | {"servers": [server(1), server(1)]}, "id: 1 is the id of two servers"),
        (lambda value: value | {"servers": [server(1), server(2) | {"id": 1}]}, "id: 1 is the id of two"),
        (lambda value: value | {"servers": [server(1) | {"id": 0}]}, "servers[0].id:"),
        (lambda value: value | {"servers": [server(1) | {"id": "1"}]}, "servers[0].id:"),
        (lambda value: value | {"servers": [server(1) | {"id": True}]}, "servers[0].id:"),
        (lambda value: value | {"servers": [server(1) | {"client": 8080}]}, "servers[0].client:"),
        (lambda value: value | {"servers": [server(1) | {"http": "127.0.0.1"}]}, "servers[0].http:"),
        (
            lambda value: value | {"servers": [server(1), server(2) | {"peer": "127.0.0.1:9080"}]},
            "peer: 127.0.0.1:9080",
        ),
        (lambda value: value | {"servers": [server(1) | {"peer": "127.0.0.1:8080"}]}, "peer: 127.0.0.1:8080"),
        (lambda value: value | {"servers": [server(1) | {"memcached": None}]}, "servers[0].memcached:"),
        (lambda value: value | {"servers": [server(1) | {"memcached": "127.0.0.1:8080"}]}, "memcached: 127.0.0.1:8080"),
        (lambda value: value | {"allow_flush": "yes"}, "allow_flush:"),
        (lambda value: value | {"http_hosts": "files"}, "http_hosts: must be a list of host names"),
        (lambda value: value | {"http_hosts": ["files", 1]}, "http_hosts: 1 must be a host name"),
        (lambda value: value | {"http_hosts": ["files:8180"]}, "http_hosts: 'files:8180' must be a host name"),
        (lambda value: value | {"http_hosts": ["*.example.com"]}, "http_hosts: '*.example.com' must be"),
        (lambda value: value | {"election_timeout_ms": 300}, "election_timeout_ms:"),
        (lambda value: value | {"election_timeout_ms": [300]}, "election_timeout_ms:"),
        (lambda value: value | {"election_timeout_ms": [300, "600"]}, "election_timeout_ms:"),
        (lambda value: value | {"election_timeout_ms": [600, 300]}, "election_timeout_ms:"),
        (lambda value: value | {"heartbeat_ms": 0}, "heartbeat_ms:"),
        (lambda value: value | {"heartbeat_ms": 300}, "heartbeat_ms: must be less"),
        (lambda value: value | {"heartbeat_ms": True}, "heartbeat_ms:"),
        (lambda value: value | {"heartbeat_ms": 10**400}, "heartbeat_ms:"),
        (lambda value: value | {"max_file_bytes": 0}, "max_file_bytes:"),
        (lambda value: value | {"max_file_bytes": (16 << 30) + 1}, "max_file_bytes:"),
        (lambda value: value | {"content_memory_bytes": -1}, "content_memory_bytes:"),
        (lambda value: value | {"max_file_bytes": 1.5}, "max_file_bytes:"),
        (lambda value: value | {"request_timeout": 0}, "request_timeout:"),
        (lambda value: value | {"request_timeout": None}, "request_timeout:"),
        (lambda value: value | {"snapshot_log_bytes": -1}, "snapshot_log_bytes:"),
        (lambda value: value | {"forward": 1}, "forward:"),
        (
            lambda value: value | {"idle_timeout": -1},
            "idle_timeout: must be a number from 0.001 to 86400, or 0 for never",
        ),
        (lambda value: value | {"idle_timeout": False}, "idle_timeout:"),
        (lambda value: value | {"request_progress_timeout": 0}, "request_progress_timeout:"),
        (lambda value: value | {"tls": "server.pem"}, "tls: must be an object"),
        (lambda value: value | {"tls": {"certificate": "x"}}, "tls.certificate: is not a key"),
        (lambda value: value | {"tls": {"key": "x"}}, "tls.cert: is missing"),
        (lambda value: value | {"tls": {"cert": ""}}, "tls.cert: must be the path of a file"),
        (lambda value: value | {"tls": {"cert": "x"}}, "tls.ca: is missing: servers recognise each other by it"),
        (lambda value: value | {"tls": {"cert": "x", "peer": False, "client_cert": "optional"}}, "tls.ca: is missing"),
        (lambda value: value | {"tls": {"cert": "x", "ca": "x", "client_cert": True}}, "tls.client_cert: must be"),
        (lambda value: value | {"tls": {"cert": "x", "ca": "x", "http": {"allow_plain": 1}}}, "tls.http.allow_plain:"),
        (
            lambda value: value | {"tls": {"cert": "x", "ca": "x", "http": True}},
            "tls.http: must be an object, or",
        ),
        (lambda value: value | {"tls": {"cert": "x", "ca": "x", "http": {"peer": {}}}}, "tls.http.peer: is not a key"),
        (lambda value: value | {"two\nlines": 1}, "two\\nlines"),
    ],
)
def test_each_mistake_gets_one_line_that_names_the_key(change: Callable[[Document], Document], key: str) -> None:
    with pytest.raises(ConfigError) as caught:
        parse_config(json.dumps(change(document())))
    assert key in str(caught.value)
    assert str(caught.value).isprintable()


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("", "servers: no servers found"),
        ("# nothing\n", "servers: no servers found"),
        ("1 alpha", "line 1: is not <id> <host> <port>"),
        ("1 alpha 80\ntwo beta 80", "line 2, id:"),
        ("0 alpha 80", "line 1, id:"),
        ("1 alpha +80", "line 1, port:"),
        ("1 alpha ٨٠", "line 1, port:"),
        ("1 alpha 65000", "line 1, port:"),
        ("1 al[pha 80", "line 1, port:"),
        ("1 alpha 80\n1 beta 80", "id: 1 is the id of two servers"),
        ("1 alpha 80\n2 ALPHA 80", "client: ALPHA:80"),
        ("1 alpha 80\n2 alpha 180", "client: alpha:180"),
        ("[]", "is not a JSON object"),
        ("{", "is not JSON"),
        ('{"cluster": "a", "cluster": "b"}', "cluster: is given twice"),
        ('{"cluster": NaN}', "is not JSON (NaN"),
        ("[" * 100_000, "is not JSON"),
        ("# our cluster\n" + json.dumps(document()), "line 1: is a comment, which JSON can't contain"),
        ('\n/* our\n cluster */ {"cluster": "a"}', "line 2: is a comment"),
        ('{"cluster": "a", // ours\n"servers": []}', "line 1: is a comment"),
        ('{"cluster": "a"\n# ours\n}', "line 2: is a comment"),
        ('{"cluster": "a",\n"servers": [{},]}', "comma"),
        ('{"cluster": "a",\n}', "comma"),
        ("cluster: demo\nservers:\n - id: 1\n", "is YAML: write JSON, or"),
        ("# ours\n---\nservers:\n- {id: 1}\n", "is YAML: write JSON, or"),
        ('cluster = "demo"\n', "is neither JSON nor a list (line 1 is 'cluster = \"demo\"'): write JSON, or"),
        ("<servers/>", "is neither JSON nor a list (line 1 is '<servers/>'): write JSON, or"),
    ],
)
def test_each_unreadable_text_gets_one_line(text: str, key: str) -> None:
    with pytest.raises(ConfigError) as caught:
        parse_config(text)
    assert key in str(caught.value)
    assert str(caught.value).isprintable()


@pytest.mark.parametrize(
    "text",
    [
        *("", "host", "host:", ":80", "host:0", "host:65536", "host:-1", "host:8_0", "::1:80", "[]:80", "a b:80"),
        *("[zz]:80", "[127.0.0.1]:80", "[localhost]:80", "[1:2]:80", "[::g]:80", "[::1%]:80", "[[::1]]:80"),
        *("300.1.1.1:80", "127.1:80", "http://host:80"),
        # The resolver would answer these with a ValueError, at some later time, rather than with an OSError.
        *("h/x:80", "10..0.1:80", "h\0:80", "h\u00a0:80", "\ud800:80", f"{'h' * 64}:80", f"{'h.' * 127}:80"),
    ],
)
def test_invalid_addresses(text: str) -> None:
    with pytest.raises(ValueError, match=r"host|port"):
        Address.parse(text)


def test_errors_can_be_passed_on_by_worker_processes() -> None:
    error = ConfigError("servers", "no servers found", source="cluster.json")
    assert str(pickle.loads(pickle.dumps(error))) == str(error) == "cluster.json: servers: no servers found"


@pytest.mark.parametrize("text", ["127.0.0.1:1", "localhost:65535", "[::1]:8080", "[fe80::1%eth0]:80"])
def test_addresses_are_written_as_they_are_parsed(text: str) -> None:
    assert str(Address.parse(text)) == text


def test_an_unknown_server() -> None:
    with pytest.raises(ConfigError, match=r"servers: there is no server with id 4 \(there are 1, 2, 3\)"):
        parse_config(json.dumps(document())).server(4)


def test_ports_of_a_local_cluster() -> None:
    config = local_cluster(nodes=5, host="127.0.0.1", port=8080)
    last = config.server(5)
    ports = {key: address.port for key, address in last.addresses.items()}
    assert ports == {"client": 8084, "http": 8184, "peer": 9084, "memcached": 8284}
    assert parse_config(config.to_json()) == config


@pytest.mark.parametrize("port", [0, 64_536, 70_000])
def test_a_local_cluster_with_an_invalid_port(port: int) -> None:
    with pytest.raises(ConfigError, match="port"):
        local_cluster(nodes=1, host="127.0.0.1", port=port)


@pytest.mark.parametrize("host", ["not a host", "a:b", "[::1]"])
def test_a_local_cluster_with_an_invalid_host(host: str) -> None:
    with pytest.raises(ConfigError, match=r"^host: "):
        local_cluster(nodes=1, host=host, port=8080)


def test_a_local_cluster_with_too_many_servers_for_the_port_offsets() -> None:
    with pytest.raises(ConfigError, match="is also"):
        local_cluster(nodes=101, host="127.0.0.1", port=8080)


@pytest.mark.parametrize("text", [json.dumps(document()), "1 alpha 8080\n"])
def test_a_byte_order_mark_is_ignored(tmp_path: Path, text: str) -> None:
    path = tmp_path / "cluster.json"
    path.write_text(text, encoding="utf-8-sig")
    assert load_config(path) == parse_config(text)


def test_load_config_names_the_file(tmp_path: Path) -> None:
    path = tmp_path / "cluster.json"
    with pytest.raises(ConfigError, match=f"{path}: No such file"):
        load_config(path)
    path.write_bytes(b"\xff")
    with pytest.raises(ConfigError, match=f"{path}: is not UTF-8"):
        load_config(path)
    path.write_text("{}")
    with pytest.raises(ConfigError, match=f"{path}: cluster: is missing"):
        load_config(path)
    path.write_text(json.dumps(document()))
    assert load_config(path) == parse_config(json.dumps(document()))


def test_a_list_of_hosts_needs_no_ports() -> None:
    assert [*map(str, parse_hosts("a, b:1 [::1]"))] == ["a:8080", "b:1", "[::1]:8080"]
    with pytest.raises(ValueError, match="8080"):
        parse_hosts("8080")


def test_a_host_has_its_addresses_or_none(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "unknown name")

    assert resolve("127.0.0.1") == ["127.0.0.1"]
    monkeypatch.setattr(socket, "getaddrinfo", fail)  # The real resolver would ask the network.
    assert resolve("unknown") == []


def test_the_settings_of_a_server_that_has_joined() -> None:
    tls = {"cert": "server.pem", "ca": "ca.pem"}
    joined = attrs.evolve(
        local_cluster(nodes=1, host="10.0.0.2", port=8080),
        tls=tls,
        authority_key="ca.key",
        certificate_lifetime_seconds=60,
        wants_vote=True,
        replaces=3,
    )
    assert parse_config(joined.to_json()) == joined
    for mistake, why in (
        ({"authority_key": ""}, "authority_key: must be the path of a file"),
        ({"tls": tls | {"peer": False}}, 'authority_key: needs "tls" for the peer port'),
        ({"tls": tls | {"key": "server.key"}}, 'without "key"'),
        ({"certificate_lifetime": 19}, "certificate_lifetime"),
    ):
        with pytest.raises(ConfigError, match=why):
            parse_config(json.dumps(json.loads(joined.to_json()) | mistake))


def test_only_localhost_and_loopback_addresses_are_known_to_be_local() -> None:
    assert all(map(is_loopback, ("localhost", "127.0.0.2", "::1")))
    assert not any(map(is_loopback, ("files.example", "10.0.0.1")))
