"""What the tests in Chromium share with their fixtures."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from playwright.sync_api import Locator, Page, Route, ViewportSize

PATIENCE_SECONDS: Final = 20
PHONE: Final[ViewportSize] = {"width": 375, "height": 667}

Visit = Callable[..., Page]
"""The type of the fixture ``visit``."""


def button(within: Page | Locator, name: str) -> Locator:
    """Return the button with exactly this name."""
    return within.get_by_role("button", name=name, exact=True)


def choose(page: Page, name: str) -> None:
    """Click an item in the menu above the list of files."""
    button(page, "More").click()
    page.get_by_role("menuitem", name=name, exact=True).click()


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
