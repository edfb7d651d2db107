"""The promises of docs/recipes.md that one process can check."""

import ast
import inspect
import queue
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from fileserver import testing
from fileserver.client import Client, NoSuchFileError, NotAppliedError
from fileserver.lab.bench import recipes as benchmarked
from tests.support.clusters import READY_SECONDS
from tests.support.recipes import BLOCKS, SOURCE, load

recipes = load()


@pytest.fixture(scope="module")
def servers():
    with testing.cluster() as cluster:
        yield cluster.servers


@pytest.fixture
def client(servers):
    with Client(servers) as client:
        client.delete_all("queue/")
        yield client


def functions_in(source):
    """Return the code of each function, without annotations and docstrings."""
    functions = {}
    for node in ast.parse(source).body:
        if isinstance(node, ast.FunctionDef):
            node.returns = None
            for argument in node.args.args:
                argument.annotation = None
            if ast.get_docstring(node):
                del node.body[0]
            functions[node.name] = ast.unparse(node)
    return functions


def test_each_recipe_fits_in_15_lines():
    assert [block for block in BLOCKS if len(block.splitlines()) > 15] == []


def test_the_benchmark_runs_the_code_of_the_page():
    on_page = functions_in(SOURCE)
    expected = {name: on_page[name] for name in ("is_allowed", "pick_job", "work", "submit")}
    assert functions_in(inspect.getsource(benchmarked)) == expected
    assert benchmarked.OUTAGE == recipes.OUTAGE


@pytest.mark.parametrize("user", ["anna", "", "Zoë Smith/..\n", "x" * 2000], ids=len)
def test_the_limiter_admits_exactly_the_limit_for_any_user(client, user):
    assert [recipes.is_allowed(client, user, 2, 3600) for _ in range(3)] == [True, True, False]


def test_loading_a_session_extends_it(client):
    token = recipes.sign_in(client, {"user": "anna"}, idle_seconds=600)
    assert recipes.load_session(client, token) == {"user": "anna"}
    assert client.stat(recipes.session_file(token)).expires_in_seconds > 600


def test_a_slow_request_does_not_undo_signing_out(client):
    token = recipes.sign_in(client, {})
    with pytest.raises(NoSuchFileError):
        recipes.change_session(client, token, lambda _: client.delete(recipes.session_file(token), missing_ok=True))
    with pytest.raises(NoSuchFileError):
        recipes.load_session(client, token)


def test_the_semaphore_passes_on_errors_of_its_block_and_frees_the_slot(client):
    with pytest.raises(NotAppliedError), recipes.semaphore(client, "exports", 1, lease_seconds=600):
        raise NotAppliedError
    assert client.list("semaphores/") == ()


def test_claimed_jobs_do_not_hide_those_behind_them(client):
    with client.transaction() as changes:
        for number in range(100):
            changes.write(f"queue/jobs/{number}", "")
            changes.write(f"queue/claims/{number}", "")
    assert recipes.pick_job(client) is None
    recipes.submit(client, "last", "")
    assert recipes.pick_job(client) == "last"


def test_a_job_stays_queued_if_its_handler_fails(client):
    recipes.submit(client, "failing", "no/such/file")
    with pytest.raises(NoSuchFileError):
        recipes.work(client, client.read, lease_seconds=600)
    assert [file.path for file in client.list("queue/")] == ["queue/jobs/failing"]


def test_a_worker_moves_on_if_its_job_is_finished_just_before_it_reads_it(client, servers):
    class OvertakenClient(Client):
        def read(self, name):
            if name == "queue/jobs/first":
                client.delete_all("queue/")
                recipes.submit(client, "second", "not a number")
            return super().read(name)

    recipes.submit(client, "first", "1")
    with OvertakenClient(servers) as overtaken, pytest.raises(ValueError, match="not a number"):
        recipes.work(overtaken, int)


def test_an_idle_worker_blocks_until_a_job_arrives(client, servers):
    timeouts = queue.SimpleQueue()

    class ObservedClient(Client):
        @contextmanager
        def watch(self, *arguments, **options):
            def wait(seconds=None):
                timeouts.put(seconds)
                assert changes.wait(READY_SECONDS)

            with super().watch(*arguments, **options) as changes:
                yield SimpleNamespace(wait=wait)

    with ObservedClient(servers) as observed, ThreadPoolExecutor() as pool:
        worker = pool.submit(recipes.work, observed, int)
        try:
            assert timeouts.get(timeout=READY_SECONDS) is None
        finally:
            recipes.submit(client, "late", "not a number")
        with pytest.raises(ValueError, match="not a number"):
            worker.result()
