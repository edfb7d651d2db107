"""Managing users and their secrets on the page."""

import shlex
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from fileserver.client.errors import DeniedError
from tests.support.browser import button, expect_copied, held_request, lose_next_response, manage, sign_in
from tests.support.s3_clients import s3_client


@pytest.fixture(scope="module")
def server():
    with testing.cluster(http_hosts=["files.test"]) as cluster:
        yield cluster


@pytest.fixture
def operator(server):
    with Client(server.servers, auth=server.operator(server.address())) as client:
        yield client
        for bucket in ("photos/", "photos-private/"):
            client.delete_all(bucket)
        client.users.remove_all()


@contextmanager
def admin_view(browser, server, token=None, host="127.0.0.1"):
    with browser.new_page(permissions=["clipboard-read"]) as page:
        page.goto(f"{server.url().replace('127.0.0.1', host)}/#/admin")
        if token:
            page.get_by_label("User", exact=True).fill("root")
            page.get_by_label("Token").fill(token)
            page.keyboard.press("Enter")
        expect(button(page, "Add a user")).to_be_visible()
        yield page
        assert page.page_errors() == []


@pytest.fixture
def page(browser, server, operator):
    """The view of the admin root, in a cluster that requires signing in."""
    token = operator.users.add("root", admin=[""])
    operator.users.remove("anyone")
    with admin_view(browser, server, token) as page:
        yield page


def row(page, name):
    return page.get_by_role("listitem").filter(has=button(page, f"Manage {name}"))


def shown(page, label):
    return page.locator(f"dt:text-is('{label}') + dd code").inner_text()


def accepts(server, user, token):
    try:
        with Client(server.servers, auth=(user, token)) as client:
            client.list()
    except DeniedError:
        return False
    return True


def names(operator):
    return sorted(user.name for user in operator.users.list())


def test_the_first_user_is_confirmed_and_signed_in(browser, server, operator):
    with admin_view(browser, server) as page:
        button(page, "Add a user").click()
        page.keyboard.type("root\n")
        question = page.get_by_role("dialog", name="Turn on authentication?")
        expect(button(question, "Cancel")).to_be_focused()
        expect(question).to_contain_text("Everybody who isn't signed in loses access")
        page.keyboard.press("Enter")
        assert names(operator) == []
        button(page, "Add").click()
        button(question, "Add and sign in").click()
        assert accepts(server, "root", shown(page, "Token"))
        assert shown(page, "Secret key")
        expect(page.get_by_role("dialog")).not_to_contain_text("Warning")
        page.keyboard.press("Escape")  # A habit must not cost the only copy of a secret.
        button(page, "Done").click()

        expect(row(page, "root")).to_contain_text("rootyouadmin all files")
        assert names(operator) == ["root"]
        page.reload()
        expect(row(page, "root")).to_contain_text("rootyouadmin all files")


def test_the_first_token_stays_in_view_if_the_page_cannot_sign_in(browser, server, operator):
    with admin_view(browser, server) as page:
        page.route("**/session", lambda it: it.fulfill(status=500) if it.request.method == "POST" else it.fallback())
        button(page, "Add a user").click()
        page.keyboard.type("root\n")
        with page.expect_response(lambda response: "/admin" in response.url and not response.ok):
            button(page, "Add and sign in").click()
        expect(page.get_by_role("dialog")).to_contain_text("couldn't sign you in")
        token = shown(page, "Token")
        button(page, "Done").click()
        page.unroute("**/session")
        button(page, "Sign in").click()
        sign_in(page, "root", token)
        expect(button(page, "Your name: root. Change it")).to_be_visible()


def test_removing_anyone_says_who_loses_access(page, operator):
    operator.users.add("anyone", read=["photos/"], has_token=False)
    manage(page, "anyone", "Remove")
    expect(page.get_by_role("dialog")).to_contain_text("Everybody who isn't signed in loses access")
    button(page, "Remove").click()
    expect(row(page, "anyone")).to_have_count(0)


def test_a_refused_user_can_be_corrected(page, operator):
    button(page, "Add a user").click()
    dialog = page.get_by_role("dialog")
    for name, folder, problem in (
        ("", "my docs/", "Give the user a name"),
        ("an na", "my docs/", "can't contain spaces"),
        ("..", "my docs/", "just dots"),
        ("anna", "", "Choose a bucket or All files"),
        ("anna", "*", "isn't a folder"),
        ("anna", "s3://docs/", "isn't a folder"),
        ("root", "my docs/", "already a user named root"),
    ):
        dialog.get_by_label("Name").fill(name)
        dialog.get_by_label("Bucket or folder").fill(folder)
        page.keyboard.press("Enter")
        expect(dialog.get_by_role("alert")).to_contain_text(problem)
    dialog.get_by_label("Name").fill("<b>/é?#")
    dialog.get_by_label("Create an S3 key").uncheck()
    button(page, "Add").dblclick()
    button(page, "Done").click()
    expect(row(page, "<b>/é?#")).to_contain_text("write my docs/")
    expect(row(page, "<b>/é?#")).to_contain_text("No S3 key")
    assert names(operator) == ["<b>/é?#", "root"]


def test_buckets_and_all_files_are_chosen_from_a_list(page, operator):
    for name in ("photos/a", "photos-private/a"):
        operator.write(name, "")
    with page.expect_response("**/buckets"):
        button(page, "Add a user").click()
    page.keyboard.type("anna")
    page.get_by_label("Bucket or folder").click()
    choices = page.get_by_role("listbox").get_by_role("option")
    expect(choices).to_have_text(["photos-private/", "photos/", "All files"])
    choices.nth(1).click()
    button(page, "Add a permission").click()
    page.keyboard.press("Tab")
    page.keyboard.type("all")
    for key in ("ArrowDown", "Enter", "Enter"):
        page.keyboard.press(key)
    button(page, "Done").click()
    assert [(user.read, user.write) for user in operator.users.list() if user.name == "anna"] == [
        ((b"",), (b"photos/",))
    ]


def test_typing_all_files_in_any_case_chooses_them(page, operator):
    button(page, "Add a user").click()
    page.keyboard.type("anna")
    page.get_by_label("Bucket or folder").fill("all files")
    expect(page.get_by_role("dialog")).to_contain_text("the files in every bucket")
    page.keyboard.press("Enter")
    button(page, "Done").click()
    assert [user.write for user in operator.users.list() if user.name == "anna"] == [(b"",)]


def test_a_name_can_be_corrected_while_a_taken_one_is_being_tried(page, operator):
    button(page, "Add a user").click()
    page.get_by_label("Bucket or folder").fill("photos/")
    with held_request(page, "PUT", "**/users/*"):
        for name in ("root", "anna"):
            page.get_by_role("dialog").get_by_label("Name").fill(name)
            page.keyboard.press("Enter")
    expect(page.get_by_role("dialog", name="Added anna")).to_be_visible()
    assert names(operator) == ["anna", "root"]


def test_a_replaced_key_can_stay_valid_for_a_while(page, server, operator):
    operator.users.add("app", read=["app/"])
    old_key = operator.users.new_key("app")
    manage(page, "app", "New S3 key")
    page.get_by_label("The current key stops working").select_option("In 1 hour")
    button(page, "Replace the key").click()
    for key in (shown(page, "Secret key"), old_key):
        with s3_client(server.address(port="s3").port, "app", key) as s3:
            s3.list_buckets()
    button(page, "Done").click()
    expect(row(page, "app")).to_contain_text("Old key valid until")


def test_buckets_that_arrive_late_are_offered_and_compared(page, operator):
    operator.write("photos/a", "")
    held = []
    page.route("**/buckets", lambda route: held.append(route))  # noqa: PLW0108 - Playwright can't wrap a built-in method
    button(page, "Add a user").click()
    page.get_by_label("Bucket or folder").fill("shop")
    button(page, "Add a permission").click()
    page.get_by_label("Bucket or folder").last.click()
    while not held:
        page.wait_for_timeout(10)
    held.pop().continue_()
    expect(page.get_by_role("option", name="photos/", exact=True)).to_be_visible()
    expect(page.get_by_role("dialog")).to_contain_text("the files in shop/. There is no such bucket yet")


def test_only_taking_access_away_asks(page, operator):
    operator.users.add("anna", read=[b"a%20b/", b"tab%09/", b"100%2520/", "team-"])
    (before,) = (user.read for user in operator.users.list() if user.name == "anna")
    manage(page, "anna", "Permissions")
    button(page, "Add a permission").click()
    page.get_by_label("Access").last.select_option("write")
    page.get_by_label("Bucket or folder").last.fill("shop")
    expect(page.get_by_role("dialog")).to_contain_text("the files in shop/. There is no such bucket yet")
    page.keyboard.press("Enter")
    expect(row(page, "anna")).to_contain_text("write shop/")
    expect(button(page, "Manage anna")).to_be_focused()
    assert [user.read for user in operator.users.list() if user.name == "anna"] == [before]

    for _ in ("open the menu", "choose its first item"):
        page.keyboard.press("Enter")
    page.get_by_label("Access").last.select_option("read")
    button(page, "Save").click()
    expect(page.get_by_role("dialog", name="Take access away from anna?")).to_contain_text(": write shop/.")
    button(page, "Take it away").click()
    expect(row(page, "anna")).to_contain_text("read shop/")


def test_ending_a_users_backups_asks(page, operator):
    operator.users.add("saver", read=["a/"], backup=True)
    manage(page, "saver", "Permissions")
    button(page, "Save").click()
    expect(page.get_by_role("dialog", name="Take access away from saver?")).to_contain_text("taking backups")
    button(page, "Take it away").click()
    expect(row(page, "saver")).not_to_contain_text("backups")


def test_names_that_a_proxy_would_resolve_are_never_sent(page, operator):
    changes = []
    page.on("request", lambda request: request.method == "GET" or changes.append(request.url))
    for name in ("team/../root", "root/", "./root", ".."):
        operator.users.add(name, read=["team/"])
    for name in ("team/../root", "root/", "./root", ".."):
        manage(page, name, "New token")
        button(page, "Replace the token").click()
        expect(page.get_by_role("alert").last).to_contain_text(f"the name {name}. Use quintet-fs users")
    assert changes == []


def test_an_open_editor_does_not_give_back_what_another_admin_has_taken(page, operator):
    operator.users.add("anna", read=["a/", "payroll/"])
    manage(page, "anna", "Permissions")
    operator.users.change("anna", read=["a/"])
    button(page, "Save").click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("changed the permissions of anna")
    assert [user.read for user in operator.users.list() if user.name == "anna"] == [(b"a/",)]
    button(page, "Cancel").click()
    expect(row(page, "anna")).not_to_contain_text("payroll/")


def test_replacing_ones_own_token_keeps_the_page_signed_in(page, server, operator):
    manage(page, "root", "New token")
    button(page.get_by_role("dialog", name="Replace your own token?"), "Replace the token").click()
    assert accepts(server, "root", shown(page, "Token"))
    button(page, "Done").click()
    operator.users.add("anna", read=[""])
    expect(row(page, "anna")).to_be_visible()
    page.reload()
    expect(row(page, "anna")).to_be_visible()
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_admins_are_asked_before_they_lock_themselves_out(page, operator):
    button(page, "Manage root").click()
    offered = ["Permissions", "Expiry", "New S3 key", "New token", "Revoke all secrets"]
    expect(page.get_by_role("menuitem")).to_have_text(offered)
    page.get_by_role("menuitem", name="Permissions").click()
    page.get_by_label("Access").select_option("read")
    button(page, "Save").click()
    expect(page.get_by_role("alert")).to_contain_text("the only admin")
    button(page, "Cancel").click()

    operator.users.add("second", admin=[""])
    expect(row(page, "second")).to_be_visible()
    manage(page, "root", "Remove")
    button(page.get_by_role("dialog", name="Remove your own user?"), "Cancel").click()
    manage(page, "root", "Permissions")
    page.get_by_label("Access").select_option("read")
    button(page, "Save").click()
    button(page.get_by_role("dialog", name="Give up your own admin rights?"), "Give them up").click()
    expect(page.get_by_role("heading", name="No files", exact=True)).to_be_visible()
    expect(page.get_by_role("link", name="Admin")).to_have_count(0)


def test_a_replaced_key_is_copied_without_https(browser, server, operator):
    token = operator.users.add("root", admin=[""])
    operator.users.add("o'neil", read=[""])
    old_key = operator.users.new_key("o'neil")
    with admin_view(browser, server, token, "files.test") as page:
        assert page.evaluate("navigator.clipboard") is None
        manage(page, "o'neil", "New S3 key")
        button(page, "Replace the key").click()
        with expect_copied(button(page, "Copy as environment variables")):
            button(page, "Copy as environment variables").click()
        page.goto(f"{server.url()}/livez")
        words = shlex.split(page.evaluate("navigator.clipboard.readText()"))
    variables = dict(word.split("=", 1) for word in words if word != "export")
    port = server.address(port="s3").port
    assert variables["AWS_ENDPOINT_URL"].endswith(f":{port}")
    with s3_client(port, variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"]) as s3:
        assert s3.list_buckets()["Buckets"] == []
    with s3_client(port, "o'neil", old_key) as s3, pytest.raises(s3.exceptions.ClientError, match="Signature"):
        s3.list_buckets()


def test_an_application_gets_no_bucket_with_a_similar_name(page, server, operator):
    operator.write(b"a%20b;c/private", "1")  # This is the name of a file in the bucket "a b;c".
    operator.write(b"a%2520b;c/own", "1")
    page.goto(f"{server.url()}/#/bucket/a%2520b%3Bc/")
    button(page, "Connect an application").click()
    button(page, "Create the key").click()
    expect(page.get_by_role("dialog")).to_contain_text("aws s3 ls s3://'a%20b;c'")
    with s3_client(server.address(port="s3").port, shown(page, "Access key"), shown(page, "Secret key")) as s3:
        assert [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == ["a%20b;c"]


def test_deleting_a_bucket_names_the_users_that_would_reach_its_successor(page, server, operator):
    operator.write("shop/order", "1")
    for name in ("shop", "shopping"):
        operator.users.add(f"{name}-app", write=[f"{name}/"])
    page.goto(f"{server.url()}/#/bucket/shop/")
    button(page, "Delete this bucket").click()
    expect(page.get_by_role("dialog")).to_contain_text("A new bucket of this name will be open to shop-app. To")


def test_a_key_that_the_list_does_not_show_yet_is_not_replaced_without_a_question(page, operator):
    operator.users.add("late", write=["shop/"])
    page.reload()
    expect(row(page, "late")).to_contain_text("No S3 key")
    operator.users.new_key("late")
    manage(page, "late", "New S3 key")
    expect(page.get_by_role("dialog", name="Replace the S3 key of late?")).to_be_visible()


def test_a_buckets_view_refuses_unusable_names_and_says_what_removing_a_user_affects(page, server, operator):
    operator.users.add("both", write=["one/", "two/"])
    operator.write("one/a", "1")
    page.goto(f"{server.url()}/#/bucket/one/")
    button(page, "Connect an application").click()
    page.get_by_label("Name", exact=True).fill("web,mobile")
    page.keyboard.press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("can't contain commas")
    button(page, "Cancel").click()
    manage(page, "both", "Remove")
    expect(page.get_by_role("dialog")).to_contain_text("from the whole cluster (write one/, write two/)")


def test_an_application_gets_its_key_although_a_response_is_lost(page, server, operator):
    operator.write("lossy/a", "1")
    page.goto(f"{server.url()}/#/bucket/lossy/")
    lose_next_response(page, "PUT", "**/users/*")
    button(page, "Connect an application").click()
    button(page, "Create the key").click()
    with s3_client(server.address(port="s3").port, "lossy-app", shown(page, "Secret key")) as s3:
        assert s3.get_object(Bucket="lossy", Key="a")["Body"].read() == b"1"


def test_a_lost_response_gives_a_new_user_a_token_and_takes_none_from_an_existing_one(page, server, operator):
    annas_token = operator.users.add("anna", read=["a/"])
    button(page, "Add a user").click()
    page.get_by_label("Bucket or folder").fill("a/")
    lose_next_response(page, "PUT", "**/users/anna")
    page.get_by_label("Name", exact=True).fill("anna")
    page.keyboard.press("Enter")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("already a user named anna")
    assert accepts(server, "anna", annas_token)

    lose_next_response(page, "PUT", "**/users/bob")
    page.get_by_label("Name", exact=True).fill("bob")
    page.keyboard.press("Enter")
    assert accepts(server, "bob", shown(page, "Token"))


def test_the_first_admin_learns_how_to_replace_a_token_that_was_lost(browser, server, operator):
    with admin_view(browser, server) as page:
        lose_next_response(page, "PUT", "**/users/root")
        button(page, "Add a user").click()
        page.keyboard.type("root\n")
        button(page, "Add and sign in").click()
        expect(page.get_by_text("sudo quintet-fs users token root")).to_be_visible()


def test_a_user_with_one_bucket_can_undo_changes_and_a_reader_is_not_offered_that(browser, server, operator):
    operator.users.add("root", admin=[""])
    tokens = {"writer": operator.users.add("writer", write=["photos/"])}
    tokens["reader"] = operator.users.add("reader", read=["photos/"])
    operator.users.remove("anyone")
    operator.write("photos/a", "1")
    for user, token in tokens.items():
        with browser.new_page(base_url=server.url()) as page:
            page.goto("/#/file/photos/a")
            page.get_by_label("User", exact=True).fill(user)
            page.get_by_label("Token").fill(token)
            page.keyboard.press("Enter")
            expect(page.get_by_label("Content", exact=True)).to_have_text("1")
            if user == "writer":
                button(page, "Delete").click()
                expect(page.get_by_text("Deleted photos/a")).to_be_visible()
            page.goto("/#/changes")
            page.get_by_role("main").get_by_label("User", exact=True).fill("writer")
            expect(page.get_by_role("row", name="deleted photos/a")).to_be_visible()
            if user == "writer":
                button(page, "Undo these changes").click()
                button(page, "Undo 1 file").click()
                expect(page.get_by_text("Undid the changes to 1 file")).to_be_visible()
            else:
                expect(button(page, "Undo these changes")).to_be_hidden()
            assert page.page_errors() == []
