"""A new admin sets everything up with only the page, by keyboard and at a phone's width."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from subprocess import PIPE

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from fileserver.setup.standalone.environment import read_environment
from fileserver.setup.standalone.volume import open_volume
from tests.support.browser import PHONE, expect_copied, expect_notice
from tests.support.clusters import program_command, program_environment
from tests.support.ports import free_cluster
from tests.support.prepared_servers import Site
from tests.support.processes import Process
from tests.support.programs import invoke
from tests.support.s3_clients import s3_client

pytestmark = [pytest.mark.slow, pytest.mark.in_every_sample, pytest.mark.timeout(1200)]
PATIENCE_MS = 180_000
"""Each test takes hundreds of steps, and some steps handle 1,000 files. A busy machine slows them twentyfold."""
SECRET = "7c1e94b0d3a85f26e07b49c2"
TABS_MAX = 60
_AXE_PLACES = [Path(folder, "axe-core", "axe.min.js") for folder in os.environ.get("NODE_PATH", "").split(os.pathsep)]
AXE = next(filter(Path.exists, _AXE_PLACES), _AXE_PLACES[0])
BOTO3 = "import boto3; boto3.client('s3').put_object(Bucket='photos', Key='from-boto3', Body=b'3')"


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
        # The page warns of unrestricted members, as in a volume of an earlier release.
        lifted = invoke("fs", "--servers", str(first.client), "--user", "operator", "members", "restrict", "--off")
        assert lifted.returncode == 0, lifted.stderr
        yield f"http://127.0.0.1:{second.client.port}"
        process.terminate()


def new_page(browser, **options):
    """Open a page for a long session. The next module's ``browser`` resets the timeout of ``expect``."""
    expect.set_options(timeout=PATIENCE_MS)
    page = browser.new_page(**options)
    page.set_default_timeout(PATIENCE_MS)
    return page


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
    tab_to(page.locator("dialog, #sign-in").get_by_label(label, exact=True))
    page.keyboard.type(text)


def copy(page, name):
    control = page.get_by_role("dialog").get_by_role("button", name=name)
    tab_to(control)
    with expect_copied(control):
        page.keyboard.press("Enter")
    return page.evaluate("navigator.clipboard.readText()")


def in_30_days():
    return datetime.now(UTC) + timedelta(days=30)


def test_a_protected_bucket_and_a_key_for_an_application(browser, url):
    options = {"viewport": PHONE, "permissions": ["clipboard-read", "clipboard-write"]}
    with new_page(browser, timezone_id="UTC", **options) as page:
        page.goto(f"{url}/#/files/")
        enter(page, "User", "admin")
        enter(page, "Token", f"{SECRET}\n")

        press(page, "New bucket")
        enter(page, "Name", "backups\n")
        press(page, "Settings", "link")
        press(page, "Protect versions")
        enter(page, "Days after a version is replaced or deleted", "30\n")
        expect(page.get_by_role("dialog").last).to_contain_text("run quintet-fs members restrict")
        press(page, "Save and protect")
        expect(page.get_by_role("region", name="Settings")).to_contain_text("remove a version for 30 days")

        press(page, "Admin", "link")
        press(page, "Add a user")
        enter(page, "Name", "nightly")
        enter(page, "Bucket or folder", "backups/")
        press(page, "Add")
        endpoint, region, access_key, key = (
            copy(page, f"Copy the {name}") for name in ("endpoint", "region", "access key", "secret key")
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

            press(page, "Buckets", "link")
            expect(page.get_by_role("row", name="backups/")).to_contain_text("Protected")
            press(page, "Files", "grid")
            expect(page.get_by_role("row", name="monday.tar")).to_contain_text("Protected")
            press(page, "Files", "grid")
            shown = page.get_by_role("article").get_by_text("Protected at least until").inner_text()
            day = shown.removeprefix("Protected at least until ").replace("Sept", "Sep")
            assert day in {f"{date.day} {date:%b %Y}" for date in (earliest, in_30_days())}

            press(page, "Admin", "link")
            press(page, "Manage nightly")
            for key in ("End", "ArrowUp", "ArrowUp", "Enter"):
                page.keyboard.press(key)
            press(page, "Revoke key and links")
            expect(page.get_by_role("listitem").filter(has_text="nightly")).to_contain_text("No S3 key")
            with pytest.raises(ClientError, match="InvalidAccessKeyId"):
                s3.put_object(Bucket="backups", Key="tuesday.tar", Body=b"more")
        assert page.page_errors() == []


def check_view(page):
    """Check that the page fits the screen, and that axe-core finds nothing on it."""
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    violations = page.evaluate("axe.run()")["violations"]
    assert [(each["id"], [node["html"] for node in each["nodes"]]) for each in violations] == []


def check_both_schemes(page):
    for scheme in ("dark", "light"):
        page.emulate_media(color_scheme=scheme)
        check_view(page)


def publish_and_withdraw(page, server, s3):
    """Copy the URL of a file that a custom policy makes public, and then remove that policy."""
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/www/*"}
    s3.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    page.goto(f"{server.url()}/#/file/site/private")
    expect(page.get_by_label("Details")).to_contain_text("s3://site/private")
    expect(page.get_by_label("Details")).not_to_contain_text("Public URL")
    page.goto(f"{server.url()}/#/file/site/www/a%20%2B%3F")
    tab_to(page.get_by_role("button", name="Copy the public URL"))
    check_both_schemes(page)
    press(page, "Share")
    url = copy(page, "Copy the public URL")
    check_both_schemes(page)
    press(page, "Cancel")
    with page.context.browser.new_context() as visitor:
        assert visitor.request.get(url).text() == "public"
        page.goto(f"{server.url()}/#/bucket/site/")
        press(page, "Make private")
        expect(page.get_by_role("dialog")).to_contain_text("arn:aws:s3:::site/www/*")
        check_both_schemes(page)
        press(page.get_by_role("dialog"), "Make private")
        expect(page.get_by_role("button", name="Make public")).to_be_visible()
        assert visitor.request.get(url).status == 403


@pytest.mark.skipif(not AXE.exists(), reason="not in NODE_PATH: axe-core")
def test_a_public_url_and_a_token_in_a_cluster(browser):
    options = {"viewport": PHONE, "permissions": ["clipboard-read", "clipboard-write"]}
    with testing.cluster(2) as server, new_page(browser, **options) as page:
        with Client(server.servers, auth=server.operator) as operator:
            token = operator.users.add("root", admin=[""])
            key = operator.users.new_key("root")
            operator.users.remove("anyone")
            operator.keep("site/", days=7)
            for name, content in (("site/", ""), ("site/private", "1"), ("site/www/a +?", "public"), ("logs/a", "")):
                operator.write(name, content)
        page.goto(f"{server.url()}/#/files/")
        enter(page, "User", "root")
        check_both_schemes(page)
        enter(page, "Token", f"{token}\n")
        expect(page.get_by_role("row", name="site/")).to_contain_text("2 files")
        check_both_schemes(page)
        press(page, "Overview", "link")
        expect(page.get_by_text("No backup yet")).to_be_in_viewport()
        check_both_schemes(page)

        with s3_client(server.address(port="s3").port, "root", key) as s3:
            publish_and_withdraw(page, server, s3)

        press(page, "Connect an application")
        press(page, "Also give it a token, for locks and HTTP", "checkbox", "Space")
        press(page, "Create the key")
        url, user, token = (copy(page, f"Copy the {name}") for name in ("HTTP URL", "user", "token"))
        expect(page.get_by_role("dialog")).to_contain_text("This endpoint is one server of 2")
        check_both_schemes(page)
        press(page, "Done")
        with browser.new_context(extra_http_headers={"Authorization": f"Bearer {user}.{token}"}) as application:
            assert application.request.get(f"{url}/files/site/private").text() == "1"
        press(page, "Manage site-app")
        check_both_schemes(page)
        assert page.page_errors() == []


def run_in_shell(directory, settings, command):
    """Paste the page's settings into a new shell, and run a command there."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "AWS_EC2_METADATA_DISABLED": "true"}
    script = ["sh", "-ec", settings + command]
    return subprocess.run(script, cwd=directory, env=environment, capture_output=True, text=True, check=False)


def configure_bucket(page):
    press(page, "Settings", "link")
    press(page, "Change versioning")
    check_view(page)
    enter(page, "Days after a version is replaced or deleted", "30\n")
    press(page, "Set quota")
    enter(page, "Maximum size", "2\n")
    expect(page.get_by_role("dialog")).to_have_count(0)
    press(page, "Set expiry")
    enter(page, "Days after a file is written", "90\n")
    expect(page.get_by_role("dialog", name="Delete files after 90 days?")).to_contain_text("No file is that old")
    press(page, "Let files expire")
    for text in ("kept for 30 days", "of 2.0 GB used", "deleted 90 days after"):
        expect(page.get_by_role("region", name="Settings")).to_contain_text(text)
    check_view(page)


def use_key(directory, for_aws, for_rclone):
    (directory / "picture").write_text("1")
    for settings, command in (
        (for_aws + for_rclone, "aws s3 cp picture s3://photos/from-aws"),
        (for_rclone + for_aws, f'{sys.executable} -c "{BOTO3}"'),
        (for_aws + for_rclone, "rclone copyto picture quintet:photos/from-rclone"),
    ):
        done = run_in_shell(directory, settings, command)
        assert done.returncode == 0, done.stderr
    assert run_in_shell(directory, for_rclone, "rclone lsf quintet:").stdout == "photos/\n"
    for command in ("rclone cat quintet:photos-private/diary", "rclone touch --retries 1 quintet:photos-private/new"):
        done = run_in_shell(directory, for_rclone, command)
        assert (done.stdout, "403" in done.stderr) == ("", True), done.stderr


@pytest.mark.skipif(not shutil.which("aws"), reason="aws isn't installed")
@pytest.mark.skipif(not shutil.which("rclone"), reason="rclone isn't installed")
@pytest.mark.skipif(not AXE.exists(), reason="not in NODE_PATH: axe-core")
def test_the_life_of_a_bucket_on_a_server_from_init(browser, tmp_path, released_only):
    options = {"viewport": PHONE, "ignore_https_errors": True, "permissions": ["clipboard-read", "clipboard-write"]}
    with Site(tmp_path) as site, new_page(browser, **options) as page:
        machine = site.found()
        printed = machine.prepare("init").stdout.decode()
        machine.start()
        page.goto(re.search(r"https://\S+", printed)[0])
        enter(page, "User", "admin")
        enter(page, "Token", f"{site.admin_token}\n")
        expect(page.get_by_role("heading", name="No buckets yet")).to_be_visible()
        check_view(page)
        press(page, "Create the first bucket")
        enter(page, "Name", "photos\n")
        configure_bucket(page)

        press(page, "Connect an application")
        press(page, "Create the key")
        for_aws = copy(page, "Copy as environment variables")
        for_rclone = copy(page, "Copy for rclone")
        with page.expect_download() as download:
            press(page.get_by_role("dialog"), "Download the CA certificate")
        assert download.value.path().read_text() == site.tls.ca.read_text()
        check_view(page)
        press(page, "Done")
        expect(page.get_by_role("region", name="Users")).to_contain_text("photos-appwrite photos/")
        with site.admin(machine) as admin:
            admin.write("photos-private/diary", "secret")
        use_key(tmp_path, for_aws, for_rclone)

        press(page, "Browse files", "link")
        names = page.get_by_role("grid", name="Files").get_by_role("link")
        expect(names).to_have_count(3)
        assert run_in_shell(tmp_path, for_aws, "aws s3 rm --recursive s3://photos").returncode == 0
        expect(page.get_by_text("This bucket is empty")).to_be_visible()
        press(page, "Undo a deletion")
        with expect_notice(page, "^Undid the deletion of 3 files$"):
            press(page, "Undo")
        expect(names).to_have_text(["from-aws", "from-boto3", "from-rclone"])

        press(page, "More")
        check_view(page)
        page.keyboard.press("End")
        page.keyboard.press("Enter")
        enter(page, "Type the bucket's name to confirm", "photos\n")
        expect(names).to_have_text(["photos-private/"])
        check_view(page)
        assert run_in_shell(tmp_path, for_rclone, "rclone lsf quintet:").stdout == ""
        assert page.page_errors() == []


def s3_client_for(settings, ca):
    """Return a client with the environment variables that the page hands out."""
    values = dict(re.findall(r"(AWS_\w+)='?([^'\s]+)", settings))
    keys = {"aws_access_key_id": values["AWS_ACCESS_KEY_ID"], "aws_secret_access_key": values["AWS_SECRET_ACCESS_KEY"]}
    options = {"endpoint_url": values["AWS_ENDPOINT_URL"], "verify": str(ca), "config": Config(proxies={})}
    return closing(boto3.client("s3", "us-east-1", **options, **keys))


def next_whole_second():
    """Wait until a new second begins, and return it. The page's fields for times have no fractions."""
    second = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=1)
    while datetime.now(UTC) <= second:
        time.sleep(0.05)
    return second


@pytest.mark.skipif(not AXE.exists(), reason="not in NODE_PATH: axe-core")
@pytest.mark.parametrize("count", [pytest.param(5, marks=pytest.mark.full), 1000])
def test_an_applications_overwrites_are_undone_in_one_step(browser, tmp_path, released_only, count):
    options = {"viewport": PHONE, "ignore_https_errors": True, "permissions": ["clipboard-read", "clipboard-write"]}
    photos = {f"{number:04}.jpg": os.urandom(2000) for number in range(count)}
    with Site(tmp_path) as site, new_page(browser, timezone_id="UTC", **options) as page:
        machine = site.found()
        printed = machine.prepare("init").stdout.decode()
        machine.start()
        page.goto(re.search(r"https://\S+", printed)[0])
        enter(page, "User", "admin")
        enter(page, "Token", f"{site.admin_token}\n")
        press(page, "Create the first bucket")
        expect(page.get_by_role("dialog")).to_contain_text("an S3 client must delete them too")
        check_view(page)
        enter(page, "Name", "photos\n")
        press(page, "Connect an application")
        press(page, "Create the key")
        settings = copy(page, "Copy as environment variables")
        press(page, "Done")

        with s3_client_for(settings, site.tls.ca) as s3, site.admin(machine) as admin, ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda key: s3.put_object(Bucket="photos", Key=key, Body=photos[key]), photos))
            began = next_whole_second()
            overwritten = pool.map(lambda key: s3.put_object(Bucket="photos", Key=key, Body=b"broken"), photos)
            uploads = {f"new/{key}": b"somebody else's" for key in [*photos][::10]}
            for key, content in uploads.items():
                admin.write(f"photos/{key}", content)
            list(overwritten)

            press(page, "Changes", "link")
            for label, text in (("User", "photos-app"), ("Folder", "photos")):
                tab_to(page.get_by_label(label, exact=True))
                page.keyboard.type(text)
            tab_to(page.get_by_label("From", exact=True))
            page.get_by_label("From", exact=True).fill(f"{began:%Y-%m-%dT%H:%M:%S}".removesuffix(":00"))
            check_view(page)
            press(page, "Undo these changes")
            effects = page.get_by_role("dialog").get_by_role("listitem").locator("strong")
            expect(effects).to_have_text([f"Returns {count:,} files to an earlier version"])
            check_view(page)
            with expect_notice(page, f"Undid the changes to {count:,} files"):
                press(page, f"Undo {count:,} files")
            paths = [file.path for file in admin.list("photos/") if file.path != "photos/"]
            assert {path.removeprefix("photos/"): admin.read(path).content for path in paths} == photos | uploads

            page.goto(page.url.partition("#")[0] + "#/bucket/photos/")
            press(page, "Delete this bucket")
            expect(page.get_by_role("dialog")).to_contain_text("S3 client would have to delete the bucket's versions")
            check_view(page)
            enter(page, "Type the bucket's name to confirm", "photos\n")
            expect(page.get_by_role("heading", name="No buckets yet")).to_be_visible()
            assert s3.list_buckets()["Buckets"] == []
        assert page.page_errors() == []
