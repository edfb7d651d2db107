"""What the tests in Chromium share with their fixtures."""

import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import pytest
from playwright.sync_api import Browser, Locator, Page, Route, ViewportSize, sync_playwright

PATIENCE_SECONDS: Final = 20
PHONE: Final[ViewportSize] = {"width": 375, "height": 667}
PROGRAMS: Final = ("chromium-headless-shell", "chromium", "google-chrome")
"""The headless shell has the same engine as the browser, and needs a third less CPU time."""
UNWANTED_FEATURES: Final = (
    # Parts of Chromium's own window that are web pages. They would be loaded, unseen, for each test.
    "InitialWebUI,PreloadTopChromeWebUI,SpareRendererForSitePerProcess,WebUIReloadButton",
    "WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,WebUIOmniboxPopup",
    # Playwright disables these, but our list replaces its list.
    "AimEnabled,AvoidCorsURLLoaderRestartOnRedirect,AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose",
    "HttpsFirstBalancedModeAutoEnable,HttpsUpgrades,LensOverlay,MediaRouter,NetworkTimeServiceQuerying",
    "OptimizationHints,PaintHolding,PreconnectToSearch,SkipListAccountsWithoutGaiaCookies",
    "SuppressFullscreenFromUnfocusedView,ThirdPartyStoragePartitioning,Translate",
)
ARGUMENTS: Final = (
    f"--disable-features={','.join(UNWANTED_FEATURES)}",
    "--disable-gpu",  # Emulating one takes more time than drawing without it.
    "--disable-software-rasterizer",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-quic",
    "--accept-lang=en-US,en",  # Unlike any real browser, the headless shell would name no language.
    "--host-resolver-rules=MAP *.test 127.0.0.1",
)
"""Keep Chromium from looking for its maker's servers, and give this machine names that don't look like it."""

Visit = Callable[..., Page]
"""The type of the fixture ``visit``."""


@contextmanager
def chromium(*arguments: str) -> Iterator[Browser]:
    """Run the machine's Chromium with these additional arguments, or skip the test."""
    program = next(filter(None, map(shutil.which, PROGRAMS)), None)
    if program is None:
        pytest.skip("chromium isn't installed")
    # Leave out Playwright's own checks for system libraries: the machine's Chromium has what it needs.
    os.environ.setdefault("PLAYWRIGHT_SKIP_VALIDATE_HOST_REQUIREMENTS", "1")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=[*ARGUMENTS, *arguments])
        yield browser
        browser.close()


def button(within: Page | Locator, name: str) -> Locator:
    """Return the button with exactly this name."""
    return within.get_by_role("button", name=name, exact=True)


def sign_in(page: Page, user: str, token: str) -> None:
    """Fill in and send the form for signing in."""
    form = page.locator("#sign-in")
    form.get_by_label("User").fill(user)
    form.get_by_label("Token").fill(token)
    form.get_by_label("Token").press("Enter")


def choose(page: Page, name: str) -> None:
    """Click an item in the menu above the list of files."""
    button(page, "More").click()
    page.get_by_role("menuitem", name=name, exact=True).click()


def manage(page: Page, user: str, action: str) -> None:
    """Click an item in a user's menu."""
    button(page, f"Manage {user}").click()
    page.get_by_role("menuitem", name=action, exact=True).click()


@contextmanager
def expect_copied(control: Locator) -> Iterator[None]:
    """Expect the block to make a button say "Copied", with the focus on it. Polling could miss so brief a text."""
    control.evaluate(
        """control => {
            window.confirmation = null;
            const record = () => (window.confirmation ??= [control.textContent, control === document.activeElement]);
            new MutationObserver(record).observe(control, { childList: true, characterData: true, subtree: true });
        }"""
    )
    yield
    assert control.page.wait_for_function("() => window.confirmation").json_value() == ["Copied", True]


@contextmanager
def expect_notice(page: Page, pattern: str) -> Iterator[None]:
    """Expect the block to cause a notice that matches a regular expression. It may vanish before the test looks."""
    page.locator("#notices").evaluate(
        """(notices, pattern) => {
            window.hasShownNotice = false;
            const record = () => (window.hasShownNotice ||= new RegExp(pattern).test(notices.textContent.trim()));
            new MutationObserver(record).observe(notices, { childList: true });
        }""",
        pattern,
    )
    yield
    page.wait_for_function("() => window.hasShownNotice")


def lose_next_response(page: Page, method: str, url_pattern: str) -> None:
    """Let the server execute the next matching request, but break the connection before its response."""
    is_lost = False

    def lose(route: Route) -> None:
        nonlocal is_lost
        if is_lost or route.request.method != method:
            route.fallback()
            return
        is_lost = True
        route.fetch()
        route.abort()

    page.route(url_pattern, lose)


@contextmanager
def held_request(page: Page, method: str, url_pattern: str) -> Iterator[None]:
    """Hold back the next matching request until the block ends."""
    held: list[Route] = []

    def hold(route: Route) -> None:
        if held or route.request.method != method:
            route.fallback()
        else:
            held.append(route)

    page.route(url_pattern, hold)
    yield
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not held:
        assert time.monotonic() < deadline, f"the page hasn't sent {method} {url_pattern}"
        page.wait_for_timeout(10)
    held[0].continue_()
