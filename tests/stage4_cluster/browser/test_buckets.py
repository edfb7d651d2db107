"""The settings of buckets, and what will happen to their files."""

import gzip
import json
import re
from datetime import UTC, datetime

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import button, choose, lose_next_response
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
    expect(badges(page, "drafts/")).to_have_text(["Versioning"])
    expect(badges(page, "plain/")).to_have_count(0)

    expire_after_days(s3, "drafts", 7)
    client.users.set_quota("drafts/", bytes_max=2048)
    client.write("drafts/a", bytes(512))
    expect(badges(page, "drafts/")).to_have_text(["Versioning", "Expiring", "25% used of 2.0 KB"])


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
    expect(page).to_have_url(re.compile("/my-photos/$"))
    assert "my-photos" in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]


def start_creating(page, name):
    page.goto("/#/files/")
    button(page, "New bucket").click()
    page.get_by_label("Name", exact=True).fill(name)


def create(page, name):
    button(page, "Create").click()
    expect(page).to_have_url(re.compile(f"/{name}/$"))


def test_a_new_bucket_has_seven_days_of_versioning_unless_that_is_changed(page, s3, client):
    start_creating(page, "usual")
    expect(page.get_by_role("dialog")).to_contain_text("an S3 client must delete them too")
    create(page, "usual")
    assert [rule.days for rule in client.rules("usual/")] == [7]
    assert s3.get_bucket_versioning(Bucket="usual")["Status"] == "Enabled"

    start_creating(page, "longer")
    page.get_by_label("Days to keep").fill("1y")
    button(page, "Create").click()
    expect(page.get_by_role("alert")).to_contain_text("a whole number of days")
    page.get_by_label("Days to keep").fill("30")
    create(page, "longer")
    assert [rule.days for rule in client.rules("longer/")] == [30]

    start_creating(page, "scratch")
    page.get_by_role("checkbox", name="Versioning, so").uncheck()
    create(page, "scratch")
    expect(page.get_by_text("This bucket is private, and versioning is off")).to_be_visible()
    assert not client.rules("scratch/")


def test_a_new_bucket_does_not_shorten_a_rule_that_covers_its_name(page, client):
    client.keep("yearly-", days=365)
    start_creating(page, "yearly-2027")
    create(page, "yearly-2027")
    expect(page.locator("#notices")).to_contain_text("kept for 365 days")
    assert [rule.days for rule in client.rules("yearly-2027/")] == [365]


def test_a_retention_and_a_legal_hold_are_shown_on_their_version(page, s3):
    s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    page.goto("/#/files/vault/")
    expect(page.get_by_text("This bucket is empty")).to_be_visible()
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
    expect(page.get_by_role("row", name="access")).to_contain_text(re.compile("[34] days"))  # At midnight UTC.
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
        choose(page, "Rename")
        page.keyboard.type("archive\n")
        expect(question.get_by_role("listitem")).to_contain_text(["protected versioning for backups/", "quota"])
        button(question, answer).click()
    expect(page.get_by_text("Renamed backups to archive")).to_be_visible()
    assert client.read("archive/monday").text == "good"


def test_a_folder_is_renamed_although_the_question_about_its_settings_is_denied(page, client):
    client.write("drafts/monday", "good")
    page.route("**/left-behind?*", lambda route: route.fulfill(status=403, json={}))
    page.goto("/#/files/drafts/")
    choose(page, "Rename")
    page.keyboard.type("letters\n")
    expect(page.get_by_text("Renamed drafts to letters")).to_be_visible()
    assert client.read("letters/monday").text == "good"


def leave_only_settings(s3, client, bucket):
    s3.create_bucket(Bucket=bucket)
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
    expire_after_days(s3, bucket, 7)
    client.delete_all(f"{bucket}/")


def test_renaming_a_folder_to_a_formerly_public_name_asks_first(page, s3, client):
    leave_only_settings(s3, client, "former")
    client.write("payroll/may", "secret")
    page.goto("/#/files/payroll/")
    question = page.get_by_role("dialog", name="Apply the settings of the new path?")
    for answer in ("Cancel", "Move anyway"):
        assert client.exists("payroll/may")
        choose(page, "Rename")
        page.keyboard.type("former\n")
        expect(question.get_by_role("listitem")).to_contain_text(["makes former/ public", "lifecycle rule"])
        button(question, answer).click()
    expect(page.get_by_text("Renamed payroll to former")).to_be_visible()


def test_a_new_bucket_says_that_its_name_is_still_protected(page):
    page.request.put("/rules?prefix=reborn/&days=30&lock=true")
    start_creating(page, "reborn")
    expect(page.get_by_role("dialog")).to_contain_text(
        "still protected: replaced and deleted files are kept for 30 days"
    )
    create(page, "reborn")
    expect(page.locator("#notices")).to_contain_text("still protected")


def listed_by(s3):
    return [f"{bucket['Name']}/" for bucket in s3.list_buckets()["Buckets"]]


def test_the_top_level_lists_the_buckets_of_s3_and_then_the_rest(page, s3, client):
    client.keep("emptied/")
    for name in ("emptied/file", "/nameless", "a-loose-file", "implied/file"):
        client.write(name, "1")
    client.delete_all("emptied/")
    leave_only_settings(s3, client, "remaining")
    assert {"emptied/", "remaining/"} <= {*listed_by(s3)}
    page.set_viewport_size({"width": 1000, "height": 1400})
    page.goto("/#/files/")
    names = page.get_by_role("grid", name="Files").get_by_role("link")
    expect(names).to_have_text([*listed_by(s3), "/", "a-loose-file"])


def test_custom_settings_are_shown_and_survive_other_changes(page, s3, client):
    s3.create_bucket(Bucket="custom")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::custom/www/*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    rules = [{"ID": "tidy", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 7}}]
    s3.put_bucket_policy(Bucket="custom", Policy=policy)
    s3.put_bucket_lifecycle_configuration(Bucket="custom", LifecycleConfiguration={"Rules": rules})
    page.goto("/#/bucket/custom/")
    settings = page.get_by_role("region", name="Settings")
    expect(settings).to_contain_text("arn:aws:s3:::custom/www/*")
    expect(settings).to_contain_text("tidy: for tmp/, deletes files after 7 days")
    expect(settings.get_by_role("button")).to_have_text(
        ["Set versioning", "Protect versions", "Make private", "Set quota"]
    )
    for action, outcome in (("Set versioning", "kept for 5 days"), ("Set quota", "of 5.0 GB used")):
        button(page, action).click()
        page.locator("dialog input").first.fill("5")
        page.keyboard.press("Enter")
        expect(settings).to_contain_text(outcome)
    assert s3.get_bucket_policy(Bucket="custom")["Policy"] == policy
    assert s3.get_bucket_lifecycle_configuration(Bucket="custom")["Rules"] == rules


def test_making_a_bucket_public_says_what_that_exposes(page, s3, client):
    client.write("gallery/a", "12345")
    page.goto("/#/bucket/gallery/")
    button(page, "Make public").click()
    question = page.get_by_role("dialog")
    expect(question).to_contain_text("The bucket has 1 file (5 bytes). Everybody")
    button(question, "Make public").click()
    expect(button(page, "Make private")).to_be_focused()
    assert s3.get_bucket_policy_status(Bucket="gallery")["PolicyStatus"]["IsPublic"]


def test_the_list_of_buckets_counts_files_but_not_folders(page, client):
    for name, content in (("counted/", ""), ("counted/a", "1"), ("counted/inner/", ""), ("counted/inner/b", "")):
        client.write(name, content)
    page.goto("/#/files/")
    expect(page.get_by_role("row", name="counted/")).to_contain_text("2 files")


def test_a_bucket_without_a_marker_is_deleted_with_its_settings(page, s3, client):
    client.write("implicit/a", "1")
    client.keep("implicit/")
    page.goto("/#/files/")
    page.get_by_label("Select implicit/").check()
    button(page, "Delete").click()
    page.get_by_label("Type the bucket's name").fill("implicit")
    page.keyboard.press("Enter")
    expect(page.get_by_text("Deleted the bucket implicit")).to_be_visible()
    expect(page.get_by_role("link", name="implicit/")).to_have_count(0)
    assert "implicit/" not in listed_by(s3)
    assert not client.rules("implicit/")


def test_a_protected_bucket_is_not_emptied(page, s3, client):
    s3.create_bucket(Bucket="held", ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket="held", Key="evidence", Body=b"1", ObjectLockLegalHoldStatus="ON")
    page.goto("/#/files/held/")
    choose(page, "Delete this bucket")
    expect(page.get_by_role("alert")).to_contain_text("it has protected files: held/evidence")
    assert client.exists("held/evidence")


def test_sizes_follow_the_pages_own_changes(page, client):
    client.write("sized/inner/a", "1")
    page.add_init_script("performance.now = () => 0")  # The pause after other people's changes never ends.
    page.goto("/#/files/sized/")
    row = page.get_by_role("row", name="inner/")
    expect(row).to_contain_text("1 byte")
    client.write("sized/inner/b", bytes(2047))
    with page.expect_file_chooser() as chooser:
        button(page, "Upload").click()
    chooser.value.set_files({"name": "c", "mimeType": "text/plain", "buffer": b"1"})
    expect(row).to_contain_text("2.0 KB")


def test_download_saves_the_stored_bytes_of_an_encoded_file(page, s3):
    content = gzip.compress(b"monday\n") + gzip.compress(b"tuesday\n")
    s3.create_bucket(Bucket="exports")
    s3.put_object(Bucket="exports", Key="week.csv.gz", Body=content, ContentEncoding="gzip")
    page.goto("/#/file/exports/week.csv.gz")
    with page.expect_download() as download:
        button(page.get_by_role("article"), "Download").click()
    assert download.value.path().read_bytes() == content


def test_slow_lists_of_buckets_are_requested_less_often(page):
    page.goto("/#/files/")
    pauses_seconds = page.evaluate("""async () => {
        const { BucketSettings } = await import(
            performance.getEntriesByType("resource").find(({ name }) => name.endsWith("/buckets/settings.js")).name
        );
        let [nowMs, requests] = [0, 0];
        performance.now = () => nowMs;
        const list = async () => {
            [nowMs, requests] = [nowMs + 2000, requests + 1];
            return { buckets: [], settings: [] };
        };
        const settings = new BucketSettings({ list });
        await settings.refresh();
        const pauses = [0, 0];
        for (; requests <= pauses.length; await new Promise((resolve) => setTimeout(resolve))) {
            nowMs += 5000;
            pauses[requests - 1] += 5;
            settings.refreshIfOld();
        }
        return pauses;
    }""")
    assert pauses_seconds == [5, 100]


def submit(page, text):
    page.locator("dialog input").first.fill("")
    page.keyboard.type(f"{text}\n")


def open_dialog(page, action):
    button(page, action).click()
    expect(page.get_by_role("dialog")).to_be_visible()


def test_a_stale_dialog_asks_before_it_shortens_what_another_admin_has_set(page, client):
    client.keep("shared/", days=30)
    for content in "12":
        client.write("shared/a", content)
    page.goto("/#/bucket/shared/")
    open_dialog(page, "Change versioning")
    client.keep("shared/", days=365)
    submit(page, "60")
    expect(page.get_by_role("dialog")).to_contain_text("were kept for 365 days, and will be kept for 60 days")
    assert client.rules("shared/")[0].days == 365


@pytest.mark.parametrize("answer", ["Save", "Remove the expiry"])
def test_a_stale_dialog_does_not_overwrite_another_expiry(page, s3, client, answer):
    client.write("contested/a", "1")
    expire_after_days(s3, "contested", 7)
    page.goto("/#/bucket/contested/")
    open_dialog(page, "Change expiry")
    page.get_by_label("Days after a file is written").fill("14")
    expire_after_days(s3, "contested", 3)
    button(page, answer).click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("changed the bucket's expiry")
    assert s3.get_bucket_lifecycle_configuration(Bucket="contested")["Rules"][0]["Expiration"] == {"Days": 3}


def test_a_bucket_that_changes_during_the_question_keeps_its_files(page, client):
    client.write("busy/a", "1")
    page.goto("/#/bucket/busy/")
    for change, problem in (
        (lambda: client.write("busy/b", "2"), "has just written busy/b"),
        (lambda: client.keep("busy/"), "has just turned on versioning"),
        (lambda: page.request.put("/rules?prefix=busy/&days=30&lock=true"), "protected for 30 days"),
    ):
        open_dialog(page, "Delete this bucket")
        change()
        submit(page, "busy")
        expect(page.locator("#notices")).to_contain_text(problem)
        assert client.exists("busy/a")
        button(page.locator("#notices"), "Close").click()


def test_a_number_with_a_unit_or_a_comma_is_refused_rather_than_misread(page, s3):
    s3.create_bucket(Bucket="typed")
    page.goto("/#/bucket/typed/")
    for action, text, problem in (
        ("Set versioning", "1y", "a number of days"),
        ("Set quota", "500 MB", "choose its unit"),
        ("Set quota", "1,5", "choose its unit"),
        ("Set expiry", "6m", "a whole number of days"),
        ("Set expiry", "99999999999", "The maximum is 2,147,483,647 days"),
    ):
        open_dialog(page, action)
        submit(page, text)
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(problem)
        button(page, "Cancel").click()


def test_a_files_expiry_does_not_drop_a_typed_unit(page, client):
    client.write("weekly/a", "1")
    page.goto("/#/file/weekly/a")
    open_dialog(page, "Never expires")
    submit(page, "7d")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("choose its unit")


def test_a_quota_below_the_files_and_their_kept_versions_asks_first(page, client):
    client.keep("tight/")
    for content in "12":
        client.write("tight/a", content * 2048)
    page.goto("/#/bucket/tight/")
    for action in ("Set quota", "Change quota"):
        open_dialog(page, action)
        expect(page.get_by_role("dialog")).to_contain_text("Kept versions count too")
        page.get_by_label("Unit").select_option("KB")
        submit(page, "3")
        expect(page.get_by_role("dialog").last).to_contain_text("already uses 4.0 KB")
        button(page, "Set the quota").click()
        expect(page.get_by_role("dialog")).to_have_count(0)


def test_deleting_an_empty_bucket_says_that_its_protection_stays(page, s3, client):
    s3.create_bucket(Bucket="spent")
    page.request.put("/rules?prefix=spent/&days=30&lock=true")
    page.goto("/#/bucket/spent/")
    open_dialog(page, "Delete this bucket")
    expect(page.get_by_role("dialog")).to_contain_text("except for a quota or protection")
    expect(page.get_by_role("dialog")).to_contain_text("The names of its files stay in the history")
    button(page, "Delete").click()
    expect(page.get_by_text("Deleted the bucket spent")).to_be_visible()
    assert client.rules("spent/")[0].locked


def test_a_bucket_is_created_and_deleted_although_the_responses_are_lost(page, server):
    page.goto("/#/files/")
    lose_next_response(page, "PUT", "**/buckets/lossy")
    button(page, "New bucket").click()
    page.keyboard.type("lossy\n")
    expect(page).to_have_url(f"{server.url()}/#/files/lossy/")

    page.goto("/#/bucket/lossy/")
    lose_next_response(page, "DELETE", "**/buckets/lossy")
    button(page, "Delete this bucket").click()
    button(page.get_by_role("dialog"), "Delete").click()
    expect(page.get_by_text("Deleted the bucket lossy")).to_be_visible()


def test_versioning_cannot_be_turned_off_under_object_lock(page, s3):
    s3.create_bucket(Bucket="worm", ObjectLockEnabledForBucket=True)
    page.goto("/#/bucket/worm/")
    button(page, "Change versioning").click()
    expect(page.get_by_role("dialog").get_by_role("button")).to_have_text(["Cancel", "Save"])
    page.get_by_label("Versions of each file").fill("3")
    button(page, "Save").click()
    expect(page.get_by_role("alert")).to_contain_text("keeps every version")
