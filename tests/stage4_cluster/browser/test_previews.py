"""The page's previews of PDFs, audio and video, a file's details, and its share link."""

from __future__ import annotations

import io
import json
import wave
from collections.abc import Iterator
from contextlib import closing

import pytest
from playwright.sync_api import expect

from fileserver.client import Client
from tests.support.browser import Visit
from tests.support.clusters import ProcessCluster

PDF = b"""%PDF-1.4
1 0 obj <</Type /Catalog /Pages 2 0 R>> endobj
2 0 obj <</Type /Pages /Kids [3 0 R] /Count 1>> endobj
3 0 obj <</Type /Page /Parent 2 0 R /MediaBox [0 0 300 200] /Contents 4 0 R
  /Resources <</Font <</F <</Type /Font /Subtype /Type1 /BaseFont /Helvetica>> >> >> >> endobj
4 0 obj <</Length 37>> stream
BT /F 24 Tf 40 100 Td (Quintet) Tj ET
endstream endobj
trailer <</Root 1 0 R>>
%%EOF
"""
RECORD_VIDEO = """async () => {
  const canvas = document.createElement("canvas");
  const frames = [];
  const recorder = new MediaRecorder(canvas.captureStream(), { mimeType: "video/webm" });
  const painter = setInterval(() => canvas.getContext("2d").fillRect(0, 0, 300 * Math.random(), 150), 20);
  recorder.ondataavailable = ({ data }) => {
    frames.push(data);
    if (new Blob(frames).size > 600 && recorder.state === "recording") recorder.stop();
  };
  recorder.start(50);
  await new Promise((resolve) => (recorder.onstop = resolve));
  clearInterval(painter);
  return [...new Uint8Array(await new Blob(frames).arrayBuffer())];
}"""


@pytest.fixture(scope="module")
def _lasting_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with closing(ProcessCluster(tmp_path_factory.mktemp("previews") / "cluster", 1)) as cluster:
        config = json.loads(cluster.config_file.read_text())
        config["servers"][0]["s3"] = f"127.0.0.1:{cluster.port(1) + 300}"
        cluster.config_file.write_text(json.dumps(config))
        yield cluster


@pytest.fixture
def client(cluster: ProcessCluster) -> Iterator[Client]:
    with Client(f"127.0.0.1:{cluster.port(1)}") as connected:
        yield connected


def silence(seconds: int) -> bytes:
    with io.BytesIO() as file:
        with wave.open(file, "wb") as sound:
            sound.setparams((1, 2, 8000, 0, "NONE", ""))
            sound.writeframes(bytes(16_000 * seconds))
        return file.getvalue()


def test_audio_and_video(visit: Visit, client: Client) -> None:
    client.write("media/sound", silence(1200))
    page = visit("#/file/media/sound")
    player = page.get_by_label("Preview")
    expect(player).to_have_js_property("duration", 1200)
    with page.expect_response(
        lambda response: not response.headers.get("content-range", "bytes 0-").startswith("bytes 0-")
    ):
        player.evaluate("player => { player.currentTime = 1100; }")
    expect(player).to_have_js_property("seeking", False)
    expect(player).to_have_js_property("currentTime", 1100)
    client.write("media/sound", bytes(page.evaluate(RECORD_VIDEO)))
    expect(player).to_have_js_property("videoWidth", 300)
    client.write("media/sound", b"\x1a\x45\xdf\xa3\0 and no more")
    expect(page.get_by_text("This browser can't play the file.")).to_be_visible()


def test_pdfs_are_shown_and_pages_never_run(visit: Visit, client: Client) -> None:
    page = visit()
    script = b"<script>top.hasRun = true</script>"
    for content, media_type in ((PDF, "application/octet-stream"), (b"%PDF-<html>" + script, "text/html")):
        client.write(f"pdfs/{media_type}", content, attributes={"content-type": media_type})
        with page.expect_response("**/*preview=pdf") as shown:
            page.evaluate("hash => { location.hash = hash; }", f"#/file/pdfs/{media_type}")
        headers = shown.value.headers
        assert (headers["content-type"], headers["x-content-type-options"]) == ("application/pdf", "nosniff")
        expect(page.get_by_title("Preview")).to_be_visible()
    client.write("pdfs/page.pdf", script, attributes={"content-type": "application/pdf"})
    page.evaluate("location.hash = '#/file/pdfs/page.pdf'")
    expect(page.get_by_label("Content", exact=True)).to_have_text(script.decode())
    assert page.evaluate("window.hasRun") is None


def test_details_and_sharing(visit: Visit, cluster: ProcessCluster, client: Client) -> None:
    attributes = {"content-type": "text/plain", "x-amz-tagging": "team=%3Cb%3E%20a", "colour": "mauve"}
    client.write("shop/a b", "shared", attributes=attributes)
    page = visit("#/file/shop/a%20b")
    endpoint = f"http://127.0.0.1:{cluster.port(1) + 300}"
    rows = ["text/plain", f"s3://shop/a bat {endpoint}", "team=<b> a", "colour=mauve"]
    expect(page.get_by_label("Details").get_by_role("definition")).to_have_text(rows)
    page.get_by_role("button", name="Share").click()
    page.get_by_label("The link works for").select_option("1 hour")
    page.get_by_role("button", name="Create link").click()
    url = page.get_by_role("textbox", name="Link", exact=True).input_value()
    assert url.startswith(f"{endpoint}/shop/a%20b?")
    assert "X-Amz-Expires=3600&" in url
    page.goto(url)
    expect(page.get_by_text("shared")).to_be_visible()


@pytest.mark.parametrize("in_history", [False, True])
def test_a_picture_in_its_own_tab_runs_and_loads_nothing(visit: Visit, client: Client, in_history: bool) -> None:
    page = visit()
    origin = page.evaluate("origin")
    client.write("pictures/other", "x")
    client.write(
        "pictures/a.svg",
        f"""<svg xmlns="http://www.w3.org/2000/svg" width="120" height="80"><rect width="60" height="80"
        style="fill: red"/><image href="{origin}/delete?key=pictures/other" width="1" height="1"/>
        <script>window.hasRun = true</script></svg>""",
    )
    page.evaluate("location.hash = '#/file/pictures/a.svg'")
    if in_history:
        page.get_by_role("link", name="History").click()
    picture = page.locator(".versions figure img" if in_history else "figure img")
    expect(picture).to_have_js_property("naturalWidth", 120)
    colour = """image => {
      const context = new OffscreenCanvas(120, 80).getContext("2d");
      context.drawImage(image, 0, 0);
      return [...context.getImageData(30, 40, 1, 1).data];
    }"""
    assert picture.evaluate(colour) == [255, 0, 0, 255]
    tab = page.context.new_page()
    tab.goto(picture.evaluate("image => image.src"))
    assert tab.evaluate("[origin, window.hasRun]") == ["null", None]
    assert client.exists("pictures/other")


def test_a_photo_is_shown_with_its_size(visit: Visit, client: Client) -> None:
    page = visit()
    client.write("pictures/photo", page.screenshot(clip={"x": 0, "y": 0, "width": 40, "height": 30}))
    page.evaluate("location.hash = '#/file/pictures/photo'")
    expect(page.get_by_text("40 \N{MULTIPLICATION SIGN} 30 pixels")).to_be_visible()
