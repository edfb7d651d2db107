"""The settings of buckets, and what will happen to their files."""

import json
import re
from datetime import UTC, datetime

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import button
from tests.support.s3_clients import s3_client


@pytest.fixture(scope="module")
def server():
    with testing.cluster() as cluster:
        yield cluster


@pytest.fixture
def s3(server):
    with s3_client(server.address(port="s3").port, "any", "thing") as client:
        yield client


@pytest.fixture
def client(server):
    with Client(server.servers) as connected:
        yield connected


@pytest.fixture
def page(browser, server):
    with browser.new_page(base_url=server.url(), timezone_id="UTC") as page:
        yield page
        assert page.page_errors() == []


def badges(page, name):
    return page.get_by_role("row", name=f"Select {name}").locator(".badge")


def expire_after_days(s3, bucket, days):
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": days}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})


@pytest.mark.slow
def test_the_top_level_shows_each_buckets_settings(page, s3, client):
    for bucket in ("plain", "site", "drafts"):
        s3.create_bucket(Bucket=bucket)
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/*"}
    s3.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    s3.put_bucket_versioning(Bucket="drafts", VersioningConfiguration={"Status": "Enabled"})
    page.goto("/#/files/")
    expect(badges(page, "site/")).to_have_text(["Public"])
    expect(badges(page, "drafts/")).to_have_text(["Versioned"])
    expect(badges(page, "plain/")).to_have_count(0)

    expire_after_days(s3, "drafts", 7)
    client.users.set_quota("drafts/", bytes_max=2048)
    client.write("drafts/a", bytes(512))
    expect(badges(page, "drafts/")).to_have_text(["Versioned", "Expiring", "25% used of 2.0 KB"])


def test_a_refused_bucket_name_can_be_corrected(page, s3):
    s3.create_bucket(Bucket="taken")
    page.goto("/#/files/")
    button(page, "New bucket").click()
    for name, problem in (("..", "dot"), ("a/b", "slash"), ("My Photos", "3 to 63"), ("taken", "exists")):
        page.get_by_label("Name", exact=True).fill(name)
        page.keyboard.press("Enter")
        expect(page.get_by_role("alert")).to_contain_text(problem)
    page.get_by_label("Name", exact=True).fill("my-photos/")
    page.keyboard.press("Enter")
    expect(page.get_by_text("This bucket isn't versioned")).to_be_visible()
    assert "my-photos" in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]


def test_a_retention_and_a_legal_hold_are_shown_on_their_version(page, s3):
    s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    page.goto("/#/files/vault/")
    expect(page.get_by_text("This folder is empty")).to_be_visible()
    retention = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": datetime(2090, 6, 15, 12, tzinfo=UTC)}
    s3.put_object(Bucket="vault", Key="ledger", Body=b"1", ObjectLockLegalHoldStatus="ON", **retention)
    protected = ["Legal hold", "Protected until 15 Jun 2090"]
    expect(badges(page, "ledger")).to_have_text(protected)
    page.get_by_role("link", name="ledger").click()
    facts = page.locator(".facts .badge")
    expect(facts).to_have_text(protected)

    s3.put_object(Bucket="vault", Key="ledger", Body=b"2")
    page.get_by_role("link", name="History").click()
    versions = page.get_by_role("list", name="Versions").get_by_role("button")
    expect(versions).to_have_count(2)
    expect(versions.last.locator(".badge")).to_have_text(protected)
    for unprotected in (facts, badges(page, "ledger"), versions.first.locator(".badge")):
        expect(unprotected).to_have_count(0)


def test_a_file_that_a_lifecycle_rule_deletes_says_when(page, s3):
    s3.create_bucket(Bucket="logs")
    expire_after_days(s3, "logs", 3)
    s3.put_object(Bucket="logs", Key="access", Body=b"GET /")
    expiration = s3.head_object(Bucket="logs", Key="access")["Expiration"]
    day = re.search(r", 0?(\d+ \w+ \d+)", expiration)[1].replace("Sep", "Sept")
    page.goto("/#/files/logs/")
    expect(page.get_by_role("row", name="access")).to_contain_text(re.compile("[23] days"))
    page.get_by_role("link", name="access").click()
    expect(page.get_by_role("article")).to_contain_text(f"A lifecycle rule deletes it on {day}")
    expect(page.get_by_role("article")).not_to_contain_text("Never expires")


def test_renaming_a_folder_names_the_settings_that_stay_behind(page, client):
    client.write("backups/monday", "good")
    client.users.set_quota("backups/", files_max=100)
    page.request.put("/rules?prefix=backups/&days=30&lock=true")
    page.goto("/#/files/backups/")
    question = page.get_by_role("dialog", name="Leave these settings behind?")
    for answer in ("Cancel", "Move anyway"):
        assert client.read("backups/monday").text == "good"
        button(page, "Rename this folder").click()
        page.keyboard.type("archive\n")
        expect(question.get_by_role("listitem")).to_contain_text(["locked retention rule for backups/", "quota"])
        button(question, answer).click()
    expect(page.get_by_text("Renamed backups to archive")).to_be_visible()
    assert client.read("archive/monday").text == "good"
