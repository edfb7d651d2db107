"""Photos, names, numbers and earlier versions, as people meet them on the page."""

import base64

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import button, choose


@pytest.fixture(scope="module")
def server():
    with testing.cluster(history_bytes=1 << 20) as cluster:
        yield cluster


@pytest.fixture
def client(server):
    with Client(server.servers) as connected:
        yield connected


@pytest.fixture
def page(browser, server):
    with browser.new_page(base_url=server.url()) as page:
        yield page
        assert page.page_errors() == []


TAKE_PHOTO = """() => {
  const canvas = Object.assign(document.createElement("canvas"), { width: 1200, height: 800 });
  const noise = new ImageData(1200, 800);
  noise.data.forEach((_, at) => (noise.data[at] = at % 4 === 3 ? 255 : (at * at * 2654435761) % 251));
  canvas.getContext("2d").putImageData(noise, 0, 0);
  return canvas.toDataURL("image/jpeg", 1).split(",")[1];
}"""


def test_a_large_photo_is_shown(page, client):
    photo = base64.b64decode(page.evaluate(TAKE_PHOTO))
    assert len(photo) > 1 << 20
    client.write("camera/IMG_0001.JPG", photo)
    client.write("camera/broken.jpg", photo[:3] + bytes(100))
    page.goto("/#/file/camera/IMG_0001.JPG")
    expect(page.get_by_text("1200 \N{MULTIPLICATION SIGN} 800 pixels")).to_be_visible()
    page.goto("/#/file/camera/broken.jpg")
    expect(page.get_by_text("This browser can't show the image")).to_be_visible()


def test_typing_goes_on_in_the_same_line_after_combining(page, client):
    client.write("notes/list", "one\ntwo\nthree\n")
    page.goto("/#/file/notes/list?edit")
    page.get_by_label("Text").press("Control+End")
    page.keyboard.type("fo")
    client.write("notes/list", "a long new heading\none\ntwo\nthree\n")
    button(page, "Compare").click()
    button(page, "Combine both").click()
    page.keyboard.type("ur")
    expect(page.get_by_label("Text")).to_have_value("a long new heading\none\ntwo\nthree\nfour")


def test_an_earlier_time_opens_its_version_which_can_be_compared_with_any_other(page, client):
    client.keep("past/")
    _, second, _, fourth = (client.write("past/a", f"{text}\n") for text in ("first", "second", "third", "fourth"))
    page.goto(f"/#/past/past/?{second}")
    page.get_by_role("link", name="a", exact=True).click()
    expect(page.locator("del, ins")).to_have_text(["first", "second"])
    page.get_by_label("Compare with").select_option(str(fourth))
    expect(page.locator("del, ins")).to_have_text(["second", "fourth"])

    for _ in range(210):
        client.write("past/a", "later\n")
    client.write("filler", bytes(100_000))
    page.reload()
    expect(page.locator("del, ins")).to_have_text(["first", "second"])


def test_mistyped_names_are_refused(page, client):
    def expect_refusals(label, problems):
        for typed, problem in problems.items():
            page.get_by_label(label, exact=True).fill(typed)
            page.keyboard.press("Enter")
            expect(page.get_by_role("alert")).to_contain_text(problem)
        button(page, "Cancel").click()

    client.write("names/a", "1")
    page.goto("/#/file/names/a")
    button(page.get_by_role("article"), "Rename").click()
    expect_refusals("New name", {"../up.txt": '".."', "  ": "only of spaces", "/a": "slash"})
    button(page.get_by_role("article"), "Move").click()
    expect_refusals("To the folder", {"names/../x": '".."', "My Files": "3 to 63"})
    page.goto("/#/files/names/")
    choose(page, "Rename")
    expect_refusals("New name", {"My Files": "3 to 63", "a..b": "next to another dot"})
    choose(page, "New folder")
    expect_refusals("Name", {"..": '".."'})
    choose(page, "New file")
    expect_refusals("Name", {"names//b": "slash", "names/a": "exists already"})
    page.goto("/#/files/")
    button(page, "New bucket").click()
    page.get_by_label("Days to keep").fill("99999999")
    expect_refusals("Name", {"a..b": "next to another dot", "10.0.0.1": "IP address", "forever": "The maximum is"})
    assert not client.exists("forever/")


def test_an_uploaded_folder_becomes_no_bucket_that_s3_refuses(page, client, tmp_path):
    (tmp_path / "My Photos").mkdir()
    (tmp_path / "My Photos" / "a").write_text("1")
    page.goto("/#/files/")
    with page.expect_file_chooser() as chooser:
        choose(page, "Upload folder")
    chooser.value.set_files(tmp_path / "My Photos")
    expect(page.locator("#notices")).to_contain_text("My Photos/ would be a new bucket")
    assert not client.exists("My Photos/")


def test_a_bucket_with_an_unusual_name_stays_usable(page, client):
    client.write("From_Script/a", "1")
    page.goto("/#/file/From_Script/a")
    button(page.get_by_role("article"), "Rename").click()
    page.locator("input:focus").press_sequentially("b\n")
    expect(page.get_by_text("Renamed a to b")).to_be_visible()


def test_a_quota_reopens_as_it_was_typed(page, client):
    client.write("limited/a", "1")
    page.goto("/#/bucket/limited/")
    button(page, "Set quota").click()
    page.locator("input:focus").press_sequentially("1.1\n")
    button(page, "Change quota").click()
    expect(page.get_by_label("Maximum size")).to_have_value("1.1")
    expect(page.get_by_label("Unit")).to_have_value("GB")


def test_paths_keep_their_spelling(page, client, tmp_path):
    client.write("spelled/", "")
    (tmp_path / "sub dir").mkdir()
    (tmp_path / "sub dir" / "back\\slash.txt").write_text("1")
    page.goto("/#/files/spelled/")
    with page.expect_file_chooser() as chooser:
        choose(page, "Upload folder")
    chooser.value.set_files(tmp_path / "sub dir")
    page.get_by_role("link", name="sub dir/").click()
    expect(page.get_by_role("grid").get_by_role("link")).to_have_text(["back\\slash.txt"])
    with client.lock("spelled/sub dir/the lock"):
        page.goto("/#/admin")
        expect(page.get_by_role("region", name="Locks")).to_contain_text("spelled/sub dir/the lock")
        expect(page.get_by_role("region", name="Busiest folders")).to_contain_text("spelled/sub dir/")


def test_a_buckets_number_of_files_is_not_its_date(page, client):
    client.write("counted/a", "1")
    client.write("loose", "1")
    page.goto("/#/files/")
    row = page.get_by_role("row", name="Select counted/")
    expect(row).to_contain_text("1 file")
    expect(row.locator(".changed")).to_be_empty()


def test_a_deleted_bucket_is_neither_shown_as_empty_nor_offered_back(page, client):
    client.keep("gone/")
    for path in ("gone/", "gone/a", "emptied/", "emptied/a"):
        client.write(path, "" if path.endswith("/") else "1")
    client.delete_all("emptied/")
    page.goto("/#/files/gone/")
    choose(page, "Delete this bucket")
    page.get_by_label("Type the bucket's name").fill("gone")
    button(page, "Empty and delete").click()
    expect(page.get_by_text("Deleted the bucket gone")).to_be_visible()
    page.goto("/#/files/gone/")
    expect(page.get_by_role("heading", name="There is no such bucket")).to_be_visible()
    expect(page.get_by_role("link", name="Settings")).to_have_count(0)
    page.goto("/#/changes")
    expect(page.get_by_role("row", name="deleted emptied/a").get_by_role("button")).to_be_visible()
    rows = page.get_by_role("row", name="gone/")
    expect(rows.first).to_be_visible()
    expect(rows.get_by_role("button")).to_have_count(0)
