"""The promises of docs/recipes.md that one process can check."""

import queue
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from hashlib import sha256
from types import SimpleNamespace

import pytest

from fileserver import testing
from fileserver.client import Address, Client, ClientError, NoSuchFileError, NotAppliedError
from tests.support.clusters import READY_SECONDS
from tests.support.recipes import BLOCKS, load
from tests.support.relay import Relay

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


def test_each_recipe_fits_in_15_lines():
    assert [block for block in BLOCKS if len(block.splitlines()) > 15] == []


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
                client.delete_all("queue/jobs/")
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


@pytest.mark.parametrize("count", ["0", "-1", "1000\n"])
def test_the_limiter_repairs_a_counter_without_a_ttl(client, count):
    name = "limits/" + sha256(b"reset").hexdigest()
    client.write(name, count)
    recipes.is_allowed(client, "reset", 3, 600)
    assert client.stat(name).expires_in_seconds > 0


def test_lookalike_names_stay_distinct(client):
    settings = {"a b": 1, "a%20b": 2, "a/b": 3, "a//b": 4, "a/b/": 5, "a%2Fb": 6, "50% é": 7}
    for key in [*settings] * 2:
        recipes.count_once(client, "lookalikes", key)
        recipes.submit(client, key, "")
        recipes.publish_settings(client, settings)
    assert client.read("lookalikes").text == "7"
    assert len(client.list("queue/jobs/")) == 7
    done = []
    while job := recipes.pick_job(client):
        with client.lock("worker") as held:
            recipes.run_job(client, job, lambda content: content, held)
        done.append(job)
    assert sorted(done) == sorted(settings)
    with client.mirror("config/") as mirror:
        assert recipes.current_settings(mirror) == settings


def test_folders_that_an_operator_creates_are_ignored(client):
    recipes.publish_settings(client, {})
    for folder in "config/", "services/web/", "queue/jobs/":
        client.write(folder, "")
    assert recipes.pick_job(client) is None
    with client.mirror("config/") as config, client.mirror("services/web/") as services:
        assert recipes.current_settings(config) == {}
        assert recipes.addresses(services) == []


def test_a_running_job_can_be_edited_or_deleted(client):
    def handle(content):
        if content == b"original":
            client.write("queue/jobs/running", "edited")
        elif content == b"edited":
            client.delete("queue/jobs/running")
            recipes.submit(client, "next", "stop")
        else:
            raise InterruptedError
        return content

    recipes.submit(client, "running", "original")
    with pytest.raises(InterruptedError):
        recipes.work(client, handle)
    assert not client.exists("results/running")


def test_publishing_can_be_interrupted_and_repeated(client, servers, tmp_path):
    def published():
        return {file.path: file.size_bytes for file in client.read_all("site/")}

    client.write("site/live/old", "1")
    client.write("site/lively", "1")
    before = published()
    with pytest.raises(ValueError, match="no files"):
        recipes.publish_folder(client, tmp_path / "misspelt", "site/live")
    (tmp_path / "a%20b").mkdir()
    (tmp_path / "a%20b/video").write_bytes(bytes(3_000_000))
    (tmp_path / "index.html").write_text("new")
    with closing(Relay(Address.parse(servers[0]))) as relay, Client(relay.address, retry=False) as unlucky:
        relay.cut(2_000_000)
        with pytest.raises(ClientError):
            recipes.publish_folder(unlucky, tmp_path, "site/live")
    assert published() == before
    for _ in range(2):
        recipes.publish_folder(client, tmp_path, "site/live")
        assert published() == {"site/live/a%20b/video": 3_000_000, "site/live/index.html": 3, "site/lively": 1}


def test_publishing_leaves_nothing_out(client, tmp_path):
    for directory in "public", "shared":
        (tmp_path / directory).mkdir()
        (tmp_path / directory / "file").write_text("x")
    (tmp_path / "public/assets").symlink_to(tmp_path / "shared")
    recipes.publish_folder(client, tmp_path / "public", "linked")
    (tmp_path / "shared").rename(tmp_path / "moved")
    with pytest.raises(FileNotFoundError):
        recipes.publish_folder(client, tmp_path / "public", "linked")
    assert [file.path for file in client.list("linked/")] == ["linked/assets/file", "linked/file"]
