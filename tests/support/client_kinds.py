"""Runs a test that is written for the blocking `Client` with an `AsyncClient` too, under Trio and under asyncio."""

import inspect
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest
import trio
from anyio.from_thread import start_blocking_portal

from fileserver.client import AsyncClient, Client

KINDS = ("blocking", "trio", "asyncio")


def _outside_trio(function, *arguments):
    """Call a portal's function from a thread without an event loop, as Trio demands."""
    try:
        trio.lowlevel.current_trio_token()
    except RuntimeError:
        return function(*arguments)
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function, *arguments).result()


class Bridge:
    """Makes an object of the async client look like its blocking counterpart. Its loop runs in another thread."""

    def __init__(self, portal, target, stack):
        self._portal, self._target, self._stack = portal, target, stack
        self._contexts = []

    def __getattr__(self, name):
        value = getattr(self._target, name)
        return partial(self._call, value) if inspect.ismethod(value) else self._bridged(value)

    def __enter__(self):
        if type(self._target).__name__ == "AsyncWatch":  # A blocking watch begins when it is made.
            return self
        context = self._portal.wrap_async_context_manager(self._target)
        entered = _outside_trio(context.__enter__)
        self._contexts.append(context)
        return self if entered is self._target else self._bridged(entered)

    def __exit__(self, *error):
        return _outside_trio(self._contexts.pop().__exit__, *error) if self._contexts else self.close()

    def __iter__(self):
        return self if hasattr(self._target, "__anext__") else iter(self._target)

    def __next__(self):
        end = object()
        item = self._call(anext, self._target, end)
        if item is end:
            raise StopIteration
        return item

    def __getitem__(self, key):
        return self._target[key]

    def __contains__(self, key):
        return key in self._target

    def __len__(self):
        return len(self._target)

    def __bool__(self):
        return bool(self._target)

    def _call(self, method, *arguments, **options):
        options = {key: each._target if isinstance(each, Bridge) else each for key, each in options.items()}  # noqa: SLF001

        async def call():
            result = method(*arguments, **options)
            if type(result).__name__ == "AsyncWatch":
                self._stack.callback(self._portal.call, result.close)
                return await result.__aenter__()
            return await result if inspect.isawaitable(result) else result

        return self._bridged(_outside_trio(self._portal.call, call))

    def _bridged(self, value):
        is_async = type(value).__name__.startswith("Async") or hasattr(value, "__anext__")
        return Bridge(self._portal, value, self._stack) if is_async else value


@contextmanager
def clients_of(kind):
    """Yield a function that makes clients of one of the `KINDS`, with the arguments and the methods of `Client`."""
    if kind == "blocking":
        yield Client
        return
    with start_blocking_portal(kind) as portal, ExitStack() as stack:

        def make(*arguments, **options):
            client = AsyncClient(*arguments, **options)
            stack.callback(portal.call, client.close)
            return Bridge(portal, client, stack)

        yield make


@pytest.fixture(params=KINDS)
def make_client(request):
    """A replacement for `Client`, of each kind."""
    with clients_of(request.param) as make:
        yield make


@pytest.fixture
def every_kind(make_client, request, monkeypatch):
    """Let the name `Client` in the test's module stand for each kind of client."""
    monkeypatch.setattr(request.module, "Client", make_client)
