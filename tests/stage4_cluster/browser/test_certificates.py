"""The web page of a cluster that knows its users by their certificates."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from playwright.sync_api import Browser, expect

from fileserver.client import TlsFiles
from raftnode.network.tls.certificates import client_context
from tests.support.clusters import ProcessCluster


@pytest.mark.slow
def test_the_page_shows_whom_the_certificate_names(browser: Browser, certificates: Path, tmp_path: Path) -> None:
    paths = {"cert": "server-{id}.pem", "key": "server-{id}.key", "ca": "ca.pem"}
    tls = {key: f"{certificates}/{name}" for key, name in paths.items()}
    cluster = ProcessCluster(tmp_path / "cluster", nodes=1, tls={**tls, "http": {"client_cert": "required"}})
    cluster.tls = client_context(TlsFiles(ca=certificates / "ca.pem"))
    origin = f"https://127.0.0.1:{cluster.port(1) + 100}"
    anna = {"certPath": certificates / "anna.pem", "keyPath": certificates / "anna.key", "origin": origin}
    try:
        trio.run(cluster.start)
        with browser.new_context(ignore_https_errors=True, client_certificates=[anna]) as context:  # type: ignore[list-item]
            page = context.new_page()
            page.goto(f"{origin}/#/overview")
            expect(page.get_by_role("heading", level=1)).to_have_text("All is well")
            page.get_by_role("button", name="Your name: anna").click()
            expect(page.get_by_role("dialog")).to_contain_text("Your changes are recorded as those of anna.")
            expect(page.get_by_role("button", name="Sign in as another user")).to_be_visible()
    finally:
        cluster.close()
