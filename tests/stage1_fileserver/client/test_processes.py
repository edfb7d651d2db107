"""Clients in programs with several processes."""

import multiprocessing
import pickle

import pytest

from fileserver import client as library
from fileserver.client import Address, Client, File, ListedFile
from fileserver.config import ConfigError
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = pytest.mark.full


@pytest.mark.parametrize(
    "error",
    [
        library.VersionError(7),
        library.UnreachableError([Address("a", 1), Address("a", 2)], "why"),
        *(
            kind("why")
            for kind in (
                library.NoSuchFileError,
                library.BadRequestError,
                library.NotAppliedError,
                library.OutcomeUnknownError,
                library.ProtocolError,
            )
        ),
        ConfigError("servers", "is missing", source="cluster.json"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_errors_can_be_pickled(error: Exception) -> None:
    """A `multiprocessing.Pool` waits forever for the result of a call that raises another one."""
    copy = pickle.loads(pickle.dumps(error))
    assert type(copy) is type(error)
    assert str(copy) == str(error)
    assert vars(copy) == vars(error)


def test_results_can_be_pickled() -> None:
    for result in (File(1, 2, 0, b"hi"), ListedFile(b"a", 1, 2, 0)):
        assert pickle.loads(pickle.dumps(result)) == result


async def test_worker_processes_can_use_the_methods_of_a_client() -> None:
    """Each gets a copy of the client, with its own connections."""
    scripts = [Script(*[b"STAT 3 2 0\r\n"] * 3)]
    async with scripted(*scripts) as servers:
        with Client(servers) as client:
            await in_thread(lambda: client.stat("a"))
            context = multiprocessing.get_context("spawn")
            with context.Pool(2) as pool:
                files = await in_thread(lambda: pool.map(client.stat, ["a", "b"]))
    assert files == [File(3, 2, 0)] * 2
