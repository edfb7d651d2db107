"""The dashboard and the alerts in deploy/, with the metrics that running servers export."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

import attrs
import pytest
import trio

from fileserver.client import AsyncClient
from fileserver.model.commands import NoteStandby, RetireStandby, RetireWebhook, SetWebhook
from fileserver.model.health.problems import SEVERITIES
from tests.support.clusters import ROOT, ProcessCluster, eventually
from tests.support.effort import slow
from tests.support.markers import needs
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.processes import Process
from tests.support.scraping import scrape_leader

DASHBOARD: Final = ROOT / "deploy/grafana/quintet.json"
RULES: Final = ROOT / "deploy/prometheus/quintet.rules.yml"
VARIABLES: Final = {"$job": "quintet", "$instance": ".*", "$__rate_interval": "2s"}
ADDED_BY_PROMETHEUS: Final = {"job", "instance"}


@attrs.frozen
class Query:
    """What a panel of the dashboard shows."""

    panel: str
    expression: str
    legend: str


def queries() -> Iterator[Query]:
    for panel in json.loads(DASHBOARD.read_text())["panels"]:
        for target in panel.get("targets", ()):
            expression = target["expr"]
            for name, value in VARIABLES.items():
                expression = expression.replace(name, value)
            yield Query(panel["title"], expression, target.get("legendFormat", ""))


@needs("promtool")
@pytest.mark.parametrize(
    ("command", "file"),
    [
        ("check config --syntax-only", "prometheus.yml"),
        ("check rules", "quintet.rules.yml"),
        slow("test rules", "quintet.rules.test.yml"),
        slow("test rules", "quintet.rules.hours.test.yml"),
    ],
)
async def test_promtool_accepts_the_configuration_and_the_alerts(command: str, file: str) -> None:
    check = await trio.run_process(
        ["promtool", *command.split(), RULES.with_name(file)], capture_stdout=True, capture_stderr=True, check=False
    )
    assert check.returncode == 0, (check.stdout + check.stderr).decode()


async def test_dashboard_and_alerts_use_metrics_that_exist(five: ProcessCluster) -> None:
    async with AsyncClient([f"127.0.0.1:{five.port(1)}"]) as client:
        await client.session.call_idempotent([NoteStandby(b"", b"standby:8080", b"id", 0, 0, 0)])
        await client.session.call_idempotent([SetWebhook(b"b/", b"a" * 32, 1, 0, only_if_missing=False)])
        exported = await scrape_leader(five)
        await client.session.call_idempotent([RetireWebhook(b"b/", b"a" * 12)])
        await client.session.call_idempotent([RetireStandby(b"", b"standby:8080")])
    for text in (RULES.read_text(), *(query.expression for query in queries())):
        for name, matchers in re.findall(r"\b((?:quintet|process)_\w+)(?:\{(.*?)\})?", text):
            assert name in exported, text
            assert {*re.findall(r"(\w+)[!=]", matchers)} <= exported.labels(name) | ADDED_BY_PROMETHEUS, text
        labels = {label for name in exported for label in exported.labels(name)} | ADDED_BY_PROMETHEUS
        for grouping in re.findall(r"\b(?:by|on) \((.*?)\)", text):
            assert {*grouping.split(", ")} <= labels, text


def test_alerts_and_the_manual_know_the_kinds_of_problems() -> None:
    own, (excluded,) = (
        re.findall(rf'quintet_problem\{{kind{sign}"(.*?)"', RULES.read_text()) for sign in ("=~?", "!~")
    )
    with_own_alert = {"no_leader", *"|".join(own).split("|")}
    assert with_own_alert == {*excluded.split("|")} <= SEVERITIES.keys()
    manual = (ROOT / "docs/reference/monitoring.md").read_text()
    assert [kind for kind in SEVERITIES if f"`{kind}`" not in manual] == []


def test_every_alert_says_what_to_do() -> None:
    _, *alerts = RULES.read_text().split("- alert: ")
    assert alerts
    assert [alert.split()[0] for alert in alerts if not re.search(r"(?m)^ +description: \S", alert)] == []


@pytest.mark.slow
@needs("prometheus")
async def test_every_panel_shows_something(five: ProcessCluster, tmp_path: Path, nursery: trio.Nursery) -> None:
    servers = [f"127.0.0.1:{five.port(server_id) + 100}" for server_id in five.ids]
    scraping = {"job_name": "quintet", "scrape_interval": "200ms", "static_configs": [{"targets": servers}]}
    (tmp_path / "prometheus.yml").write_text(json.dumps({"scrape_configs": [scraping]}))
    address = f"127.0.0.1:{five.port(10)}"
    options = ("--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}")
    nursery.start_soon(_run_quietly, ["prometheus", *options], tmp_path)

    for query in queries():

        async def shows_something(query: Query = query) -> bool:
            series = await trio.to_thread.run_sync(_ask, address, query.expression)
            legend = {*re.findall(r"{{(\w+)}}", query.legend)}
            return bool(series) and all(legend <= each["metric"].keys() for each in series)

        await eventually(f"{query.panel}: {query.expression}", shows_something)
    nursery.cancel_scope.cancel()


@pytest.mark.slow
@needs("prometheus")
def test_the_example_configuration_suits_a_cluster_from_init(tmp_path: Path) -> None:
    with Site(tmp_path) as site:  # It copies ca.pem to that directory.
        machine = site.found()
        machine.start()
        assert site.fs(machine, "quota", "uploads/", "--bytes", "10").returncode == 0
        assert site.fs(machine, "write", "uploads/a", "0123456789").returncode == 0
        example = RULES.with_name("prometheus.yml").read_text().replace("15s", "1s")
        (tmp_path / "prometheus.yml").write_text(re.sub(r'\["10\..*\]', f'["127.0.0.1:{machine.port + 100}"]', example))
        shutil.copy(RULES, tmp_path)
        address = site.machines[1].address
        command = [
            "prometheus",
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            f"--web.listen-address={address}",
        ]
        prometheus = site.enter_context(Process(command, cwd=tmp_path, stderr=subprocess.DEVNULL))
        site.callback(prometheus.kill)

        def is_pending(alert: str) -> bool:
            return bool(_ask(address, f'ALERTS{{alertname="{alert}"}}'))

        def notices_refusals() -> bool:
            assert site.fs(machine, "write", "uploads/b", "x").returncode != 0
            return is_pending("QuintetClientsGetErrors")

        until(lambda: is_pending("QuintetQuotaNearlyFull"), PATIENCE_SECONDS)
        assert not is_pending("QuintetClientsGetErrors")
        until(notices_refusals, PATIENCE_SECONDS)


def _ask(address: str, expression: str) -> list[dict[str, Any]]:
    """Return the series that Prometheus finds; none while it is starting."""
    with suppress(OSError), closing(HTTPConnection(address, timeout=10)) as connection:
        connection.request("GET", f"/api/v1/query?{urlencode({'query': expression})}")
        response = connection.getresponse()
        if response.status == HTTPStatus.OK:
            return json.load(response)["data"]["result"]
    return []


async def _run_quietly(command: list[str], directory: Path) -> None:
    """Run a program until cancelled."""
    await trio.run_process(command, cwd=directory, capture_stdout=True, capture_stderr=True)
