"""A user's life on the page: the expiry, the record of each secret, revoking, and replacing one's own secrets."""

import json
import re
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from fileserver.client.errors import DeniedError
from tests.support.browser import PHONE, button, manage, sign_in
from tests.support.s3_clients import s3_client


@pytest.fixture(scope="module")
def server():
    with testing.cluster(audit_log=True) as cluster:
        yield cluster


@pytest.fixture
def operator(server):
    with Client(server.servers, auth=server.operator) as client:
        yield client
        client.users.remove_all()


@pytest.fixture
def root_token(operator):
    return operator.users.add("root", admin=[""])


@contextmanager
def signed_in(browser, server, user, token, view="files/", **options):
    with browser.new_page(base_url=server.url(), timezone_id="Asia/Kolkata", **options) as page:
        page.goto(f"/#/{view}")
        sign_in(page, user, token)
        expect(own_button(page)).to_contain_text(user)
        yield page
        assert page.page_errors() == []


@pytest.fixture
def page(browser, server, root_token):
    with signed_in(browser, server, "root", root_token, "admin") as page:
        yield page


def own_button(page):
    return page.get_by_role("button", name="Your name:", include_hidden=True)


def row(page, name):
    return page.get_by_role("listitem").filter(has=page.get_by_role("heading", name=re.compile(f"^{name}")))


def shown(page, label):
    return page.locator(f"dt:text-is('{label}') + dd code").inner_text()


def accepts(server, user, token):
    try:
        with Client(server.servers, auth=(user, token)) as client:
            client.users.list()
    except DeniedError:
        return False
    return True


def expiry_of(page, root_token, name):
    users = page.request.get("/users", headers={"Authorization": f"Bearer root.{root_token}"}).json()["users"]
    (expires,) = (user["expires"] for user in users if user["name"] == name)
    return expires and datetime.fromisoformat(expires)


def denials_of(server, user):
    events = map(json.loads, next(server.directory.rglob("audit.log")).read_text().splitlines())
    return [each for each in events if (each["event"], each.get("user")) == ("denied", user)]


def test_an_expiry_is_set_kept_changed_and_removed(page, root_token):
    button(page, "Add a user").click()
    page.keyboard.type("anna")
    page.get_by_label("Bucket or folder").fill("photos/")
    page.get_by_label("Expires").select_option("On a date")
    for date, problem in ("", "Enter the date"), ("2020-01-01T00:00", "in the past"):
        page.get_by_label("Date and time").fill(date)
        button(page, "Add").click()
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(problem)
    page.get_by_label("Expires").select_option("In 90 days")
    button(page, "Add").click()
    button(page, "Done").click()
    first = expiry_of(page, root_token, "anna")
    assert abs(first - datetime.now(UTC) - timedelta(days=90)) < timedelta(hours=1)

    manage(page, "anna", "Permissions")
    page.get_by_label("Access").select_option("admin")
    with page.expect_request("**/users/anna") as sent:
        button(page, "Save").click()
    assert "expires" not in sent.value.post_data_json
    expect(row(page, "anna")).to_contain_text("admin photos/")
    manage(page, "anna", "Expiry")
    button(page, "Save").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert expiry_of(page, root_token, "anna") == first

    manage(page, "anna", "Expiry")
    page.get_by_label("Date and time").fill("2090-06-30T12:00")
    button(page, "Save").click()
    expect(row(page, "anna")).to_contain_text("admin photos/expires 30 Jun 2090, 12:00:00")
    assert expiry_of(page, root_token, "anna") == datetime(2090, 6, 30, 6, 30, tzinfo=UTC)

    manage(page, "anna", "Expiry")
    page.get_by_label("Expires").select_option("Never")
    button(page, "Save").click()
    expect(row(page, "anna")).not_to_contain_text("expires")


def test_an_expired_user_is_signed_out_and_told_why(browser, server, operator, page):
    token = operator.users.add("anna", read=["photos/"])
    with signed_in(browser, server, "anna", token) as annas:
        manage(page, "anna", "Expiry")
        page.get_by_label("Expires").select_option("On a date")
        page.get_by_label("Date and time").fill("2020-01-01T00:00")
        button(page, "Save").click()
        button(page, "Expire now").click()
        expect(row(page, "anna")).to_contain_text("expired 1 Jan 2020")
        sign_in(annas, "anna", token)
        expect(annas.locator("#sign-in")).to_contain_text("This user has expired: an admin or the operator can set")


def test_admins_are_asked_before_their_own_expiry_and_warned_of_it(page):
    manage(page, "root", "Expiry")
    page.get_by_label("Expires").select_option("In 7 days")
    button(page, "Save").click()
    button(page.get_by_role("dialog", name="Set your own expiry?"), "Set the expiry").click()
    expect(row(page, "root")).to_contain_text("expires")
    page.get_by_role("link", name="Overview", exact=True).click()
    expect(page.get_by_role("region", name="Problems")).to_contain_text("Some active users expire within a week.")


def test_each_secret_shows_who_set_it_and_its_last_use(server, operator, page):
    with Client(server.servers, auth=("<b>", operator.users.add("<b>", admin=[""]))) as admin:
        token = admin.users.add("anna", read=["photos/"])
        admin.users.new_key("anna")
        admin.users.add("ben", read=["photos/"])
        admin.users.add("cleo", read=["photos/"])
    operator.users.new_token("cleo")
    assert accepts(server, "anna", token)
    expect(row(page, "anna").get_by_text("Token set")).to_contain_text(re.compile(r"by <b> · last used \d+ \w+ 20"))
    expect(row(page, "anna").get_by_text("S3 key set")).to_contain_text("by <b> · no use on record")
    manage(page, "<b>", "Remove")
    expect(page.get_by_role("dialog")).to_contain_text("<b> has set the current token or S3 key of anna, ben, and may")


def test_only_revoking_all_secrets_revokes_the_token(server, operator, page):
    token = operator.users.add("anna", read=["photos/"])
    operator.users.new_key("anna")
    expect(row(page, "anna")).to_contain_text("S3 key set")
    for action, result, has_token in (
        ("Revoke key and links", "No S3 key", True),
        ("Revoke all secrets", "No token", False),
    ):
        manage(page, "anna", action)
        with page.expect_request("**/users/anna/revoke*") as sent:
            button(page, action).click()
        assert "?" in sent.value.url, "a server of 0.13.0 would report success, but leave the token valid"
        expect(row(page, "anna")).to_contain_text(result)
        assert accepts(server, "anna", token) == has_token


def test_revoking_ones_own_token_asks_and_signs_out(server, root_token, page):
    manage(page, "root", "Revoke all secrets")
    question = page.get_by_role("dialog", name="Revoke all of your own secrets?")
    expect(question).to_contain_text("sudo quintet-fs users token root")
    assert accepts(server, "root", root_token)
    button(question, "Revoke all secrets").click()
    expect(page.locator("#sign-in")).to_contain_text("This cluster shows its files only to its users.")
    assert not accepts(server, "root", root_token)


@pytest.mark.usefixtures("root_token")
def test_a_reader_replaces_their_own_secrets_five_times_a_day(browser, server, operator):
    old_token = operator.users.add("reader", read=["photos/"], expires="2090-06-30T00:00:00Z")
    operator.users.new_key("reader")
    operator.write("photos/before", "")
    with signed_in(browser, server, "reader", old_token, "files/photos/", viewport=PHONE) as page:
        statuses = []
        page.on("response", lambda response: statuses.append(response.status))
        own_button(page).click()
        expect(page.get_by_role("dialog")).to_contain_text("expires 30 Jun 2090")
        button(page, "New S3 key").click()
        button(page, "Replace the key").click()
        with s3_client(server.address(port="s3").port, "reader", shown(page, "Secret key")) as s3:
            s3.head_object(Bucket="photos", Key="before")
        assert denials_of(server, "reader") == []  # From here on, a request can be overtaken by a new token.
        for _ in range(4):
            button(page, "Done").click()
            own_button(page).click()
            button(page, "New token").click()
            button(page, "Replace the token").click()
            token = shown(page, "Token")
        button(page, "Done").click()
        operator.write("photos/after", "")
        expect(page.get_by_role("link", name="after")).to_be_visible()
        assert 403 not in statuses

        own_button(page).click()
        button(page, "New token").click()
        button(page, "Replace the token").click()
        expect(page.get_by_role("alert")).to_contain_text("only 5 times a day")
        page.reload()
        expect(page.get_by_role("link", name="after")).to_be_visible()
    assert (accepts(server, "reader", token), accepts(server, "reader", old_token)) == (True, False)


@pytest.mark.usefixtures("root_token")
def test_a_folders_admin_is_offered_only_a_new_token_for_themselves(browser, server, operator):
    token = operator.users.add("curator", admin=["photos/"], read=["other/"])
    operator.write("photos/a", "")
    with signed_in(browser, server, "curator", token, "bucket/photos/") as page:
        expect(row(page, "curator")).to_contain_text("No S3 key")
        expect(button(page, "Manage curator")).to_have_count(0)
        own_button(page).click()
        expect(page.get_by_role("dialog").get_by_role("button")).to_have_text(["New token", "Cancel", "Sign out"])
    assert denials_of(server, "curator") == []


@pytest.mark.usefixtures("released_only")
def test_an_older_cluster_stays_open_and_offers_none_of_this(browser):
    with testing.cluster() as server, browser.new_page(base_url=server.url()) as page:
        page.goto("/#/admin")
        button(page, "Add a user").click()
        page.keyboard.type("root\n")
        expect(page.get_by_role("dialog", name="Turn on authentication?")).not_to_contain_text("loses access")
        button(page, "Add and sign in").click()
        expect(page.get_by_role("dialog", name="Added root")).to_contain_text("everybody can still read and write")
        button(page, "Done").click()
        with Client(server.servers, auth=server.operator) as operator:
            token = operator.users.add("anna", read=["photos/"])
            operator.users.remove("anyone")
        manage(page, "anna", "Expiry")
        page.get_by_label("Expires").select_option("In 30 days")
        button(page, "Save").click()
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("version")
        with signed_in(browser, server, "anna", token) as annas:
            own_button(annas).click()
            expect(annas.get_by_role("dialog")).to_contain_text("no use on record")
            expect(button(annas, "New token")).to_have_count(0)
