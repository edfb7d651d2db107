"""Drive Debian's Firefox and WebKitGTK, which Playwright can't: it needs its own patched builds of both.

Debian 12 has no geckodriver, so Firefox gets the WebDriver commands over its built-in Marionette protocol.
"""

import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
import time
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from fileserver.platforms.server_sockets import reserve_port

ENTER = "\ue007"
CONTROL = "\ue009"
_PATIENCE_SECONDS = 60
_COMMANDS = {
    "Navigate": "url",
    "Refresh": "refresh",
    "ExecuteScript": "execute/sync",
    "PerformActions": "actions",
    "ElementClick": "element/{id}/click",
    "ElementSendKeys": "element/{id}/value",
}
"""Marionette's names for WebDriver's routes."""
_FIREFOX_SERVICES = """
    app.normandy.enabled app.update.auto browser.newtabpage.enabled browser.region.update.enabled
    browser.safebrowsing.downloads.enabled browser.safebrowsing.malware.enabled browser.safebrowsing.phishing.enabled
    browser.search.update datareporting.healthreport.uploadEnabled datareporting.policy.dataSubmissionEnabled
    datareporting.usage.uploadEnabled dom.push.connection.enabled extensions.getAddons.cache.enabled
    extensions.systemAddon.update.enabled extensions.update.enabled media.gmp-manager.updateEnabled
    network.captive-portal-service.enabled network.connectivity-service.enabled network.proxy.allow_bypass
    network.proxy.failover_direct toolkit.telemetry.unified
"""
_FIND_CONTROL = """
    const scope = document.querySelector("dialog[open]") ?? document;
    const isNamed = (it) => [it.ariaLabel, it.textContent].some((name) => name?.trim() === arguments[0]);
    return [...scope.querySelectorAll("a, button, label")].findLast((it) => it.offsetWidth && isNamed(it)) ?? null;
"""


class DriverError(Exception):
    """The browser has refused a command, for example because the page has replaced an element."""


def until(function, explain=str):
    """Return the first true result of a function."""
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while time.monotonic() < deadline:
        try:
            if outcome := function():
                return outcome
        except (DriverError, ConnectionRefusedError) as error:
            outcome = error
        time.sleep(0.1)
    pytest.fail(f"timed out with {outcome!r}\n{explain()}")


class Window:
    """What a user can do and see in either browser."""

    def __init__(self, send):
        self.send = send

    def open(self, url):
        self.send("Navigate", url="about:blank")
        self.send("Navigate", url=url)

    def run(self, script, *arguments):
        return self.send("ExecuteScript", script=script, args=arguments)

    def text(self):
        return self.run("return document.body.innerText")

    def expect(self, text):
        until(lambda: text in self.text(), self.text)

    def find(self, selector):
        """Wait for an element, and return its id."""
        found = until(lambda: self.run("return document.querySelector(arguments[0])", selector), self.text)
        (element,) = found.values()
        return element

    def click(self, name):
        """Click the last link, button or label with this name."""

        def attempt():
            found = self.run(_FIND_CONTROL, name)
            if found:
                (element,) = found.values()
                self.send("ElementClick", id=element)
            return found

        until(attempt, self.text)

    def type(self, selector, text, holding=None):
        """Wait until the page has focused a field, and press keys without moving its caret first."""
        until(lambda: self.run("return document.activeElement.matches(arguments[0])", selector), self.text)
        keys = [{"type": kind, "value": key} for key in text for kind in ("keyDown", "keyUp")]
        if holding:
            keys = [{"type": "keyDown", "value": holding}, *keys, {"type": "keyUp", "value": holding}]
        self.send("PerformActions", actions=[{"type": "key", "id": "keyboard", "actions": keys}])


@contextmanager
def _running(command, home, **variables):
    if not shutil.which(command[0]):
        pytest.skip(f"{command[0]} isn't installed")
    environment = {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home), "NO_AT_BRIDGE": "1"}
    environment["DBUS_SESSION_BUS_ADDRESS"] = environment["DBUS_SYSTEM_BUS_ADDRESS"] = "disabled:"
    with subprocess.Popen(command, env=environment | variables, process_group=0) as process:
        try:
            yield
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)


def firefox(stack, home):
    """Start Firefox without its background services. Its proxy for all other hosts is a closed port."""
    port = reserve_port(stack)
    preferences = dict.fromkeys(_FIREFOX_SERVICES.split(), False) | {
        "marionette.port": port,
        "network.dns.disabled": True,
        "network.proxy.type": 1,
        "network.proxy.socks": "127.0.0.1",
        "network.proxy.socks_port": reserve_port(stack),
        "services.settings.server": "data:,#remote-settings-dummy/v1",
    }
    lines = [f'user_pref("{name}", {json.dumps(value)});\n' for name, value in preferences.items()]
    (home / "user.js").write_text("".join(lines))
    command = ["firefox-esr", "--headless", "--marionette", "--no-remote", "--profile", home]
    stack.enter_context(_running(command, home, MOZ_CRASHREPORTER_DISABLE="1", MOZ_DISABLE_NONLOCAL_CONNECTIONS="1"))
    connection = stack.enter_context(until(lambda: socket.create_connection(("127.0.0.1", port))))
    replies = stack.enter_context(connection.makefile("rb"))

    def receive():
        length = b""
        while (digit := replies.read(1)).isdigit():
            length += digit
        assert length, "Firefox has exited"
        return json.loads(replies.read(int(length)))

    def send(name, **parameters):
        message = json.dumps([0, 1, f"WebDriver:{name}", parameters]).encode()
        connection.sendall(b"%d:%b" % (len(message), message))
        _kind, _id, error, result = receive()
        if error:
            raise DriverError(error)
        return result.get("value")

    receive()  # The greeting.
    send("NewSession")
    return Window(send)


def webkit(stack, home):
    """Start WebKitGTK's MiniBrowser, which has no background services. Its proxy is a closed port too."""
    program = next(Path("/usr/lib").glob("*/webkit*/MiniBrowser"), None)
    if not program or not shutil.which("WebKitWebDriver"):
        pytest.skip("webkit2gtk-driver isn't installed")
    port = reserve_port(stack)
    command = ["xvfb-run", "--auto-servernum", "WebKitWebDriver", "--host=127.0.0.1", f"--port={port}"]
    stack.enter_context(_running(command, home, WEBKIT_DISABLE_COMPOSITING_MODE="1"))

    def post(route, body):
        with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
            connection.request("POST", route, json.dumps(body))
            response = connection.getresponse()
            value = json.load(response)["value"]
        if response.status != 200:
            raise DriverError(value)
        return value

    def send(name, **parameters):
        return post(f"/session/{session}/{_COMMANDS[name].format_map(parameters)}", parameters)

    proxy = [f"--proxy=http://127.0.0.1:{reserve_port(stack)}", "--ignore-host=127.0.0.1"]
    options = {"binary": str(program), "args": ["--automation", "--geometry=1280x900", *proxy]}
    request = {"capabilities": {"alwaysMatch": {"webkitgtk:browserOptions": options}}}
    session = until(lambda: post("/session", request))["sessionId"]
    return Window(send)
