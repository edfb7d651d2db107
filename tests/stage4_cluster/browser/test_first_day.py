"""A new admin of ``standalone`` sets everything up with only the page, by keyboard and at a phone's width."""

import json
from contextlib import closing
from datetime import UTC, datetime, timedelta
from subprocess import PIPE

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from playwright.sync_api import expect

from fileserver.setup.standalone.environment import read_environment
from fileserver.setup.standalone.volume import open_volume
from tests.support.browser import PHONE
from tests.support.clusters import program_command, program_environment
from tests.support.ports import free_cluster
from tests.support.processes import Process

pytestmark = [pytest.mark.slow, pytest.mark.in_every_sample]
SECRET = "7c1e94b0d3a85f26e07b49c2"
TABS_MAX = 40


@pytest.fixture
def url(tmp_path, monkeypatch, released_only):
    """Run ``standalone`` on free ports, at the cluster version that users get, and return the address of its page."""
    monkeypatch.setenv("QUINTET_ADMIN_SECRET", SECRET)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    volume = tmp_path / "volume"
    open_volume(volume, read_environment())
    config = json.loads((volume / "cluster.json").read_text())
    first, second = free_cluster(2).servers
    addresses = {"client": first.client, "peer": first.peer, "http": second.client, "s3": second.peer}
    config["servers"][0] |= {name: f"127.0.0.1:{address.port}" for name, address in addresses.items()}
    (volume / "cluster.json").write_text(json.dumps(config))
    command = program_command("fileserver", "--dir", volume, "standalone")
    with Process(command, env=program_environment(), stderr=PIPE, text=True) as process:
        assert any("event=serving " in line for line in process.stderr)
        yield f"http://127.0.0.1:{second.client.port}"
        process.terminate()


def tab_to(control):
    """Press Tab until a control has the focus. It must then be completely on the screen."""
    expect(control).to_be_visible()
    for _ in range(TABS_MAX):
        if control.evaluate("control => control === document.activeElement"):
            expect(control).to_be_in_viewport(ratio=0.99)
            return
        control.page.keyboard.press("Tab")
    pytest.fail(f"Tab doesn't reach {control}")


def press(within, name, role="button", key="Enter"):
    control = within.get_by_role(role, name=name, exact=True)
    tab_to(control)
    control.page.keyboard.press(key)


def enter(page, label, text):
    tab_to(page.get_by_role("dialog").get_by_label(label, exact=True))
    page.keyboard.type(text)


def copy(page, name):
    press(page, f"Copy the {name}")
    expect(page.get_by_role("button", name=f"Copy the {name}")).to_have_text("Copied")
    return page.evaluate("navigator.clipboard.readText()")


def in_30_days():
    return datetime.now(UTC) + timedelta(days=30)


def test_a_protected_bucket_and_a_key_for_an_application(browser, url):
    with browser.new_page(viewport=PHONE, timezone_id="UTC", permissions=["clipboard-read", "clipboard-write"]) as page:
        page.goto(f"{url}/#/files/")
        enter(page, "User", "admin")
        enter(page, "Token", f"{SECRET}\n")

        press(page, "New bucket")
        enter(page, "Name", "backups\n")
        press(page, "Set retention")
        enter(page, "Days after a version is replaced or deleted", "30")
        tab_to(page.get_by_label("Protect the versions"))
        page.keyboard.press("Space")
        press(page, "Save")
        press(page, "Save and lock")
        expect(page.get_by_role("group", name="Bucket")).to_contain_text("Protected for 30 days")

        press(page, "Admin", "link")
        press(page, "Add a user")
        enter(page, "Name", "nightly")
        enter(page, "Bucket or folder", "backups/")
        press(page, "Add")
        endpoint, region, access_key, key = (
            copy(page, name) for name in ("endpoint", "region", "access key", "secret key")
        )
        press(page, "Done")
        expect(page.locator("dialog")).to_have_count(0)
        assert key not in page.content() + json.dumps(page.context.storage_state())

        keys = {"aws_access_key_id": access_key, "aws_secret_access_key": key}
        with closing(boto3.client("s3", region, endpoint_url=endpoint, config=Config(proxies={}), **keys)) as s3:
            earliest = in_30_days()
            s3.put_object(Bucket="backups", Key="monday.tar", Body=b"everything")
            with pytest.raises(ClientError, match="AccessDenied"):
                s3.create_bucket(Bucket="another")

            press(page, "Files", "link")
            expect(page.get_by_role("row", name="backups/")).to_contain_text("Protected")
            press(page, "Files", "grid")
            expect(page.get_by_role("row", name="monday.tar")).to_contain_text("Protected")
            press(page, "Files", "grid")
            shown = page.get_by_role("article").get_by_text("Protected at least until").inner_text()
            day = shown.removeprefix("Protected at least until ").replace("Sept", "Sep")
            assert day in {f"{date.day} {date:%b %Y}" for date in (earliest, in_30_days())}

            press(page, "Admin", "link")
            press(page, "Revoke: nightly")
            press(page, "Revoke")
            expect(page.get_by_role("listitem").filter(has_text="nightly")).to_contain_text("No S3 key")
            with pytest.raises(ClientError, match="InvalidAccessKeyId"):
                s3.put_object(Bucket="backups", Key="tuesday.tar", Body=b"more")
        assert page.page_errors() == []
