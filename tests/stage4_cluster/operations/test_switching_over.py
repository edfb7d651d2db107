"""``bin/fs copy --follow`` between real clusters, as docs/standby.md describes it."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from fileserver.backup.standby.comparing import WrongSource
from fileserver.backup.standby.following import State
from fileserver.client import Client, DeniedError
from fileserver.model.health.status import ServerStatus
from fileserver.server.monitoring.metrics import standby_metric
from fileserver.testing import cluster
from tests.product.clusters import eventually
from tests.support.processes import Process
from tests.support.programs import invoke
from tests.support.standbys import catch_up, files_of, following, step_until

GUIDE = Path(__file__).parents[3] / "docs/standby.md"


class Site:
    """A cluster with its own authority and user."""

    def __init__(self, servers, user, level="admin"):
        self.servers, self.user = servers, user
        self.client = Client(servers.servers, tls=servers.tls, auth=servers.operator, timeout_seconds=60)
        self.client.users.add("root", admin=[""])
        self.token = self.client.users.add(user, **{level: [""]})


def started(line, source, target):
    """Run a line of the guide."""
    environment = {"USER": source.user, "TOKEN": source.token, "TO_USER": target.user, "TO_TOKEN": target.token}
    options = "--ca", str(source.servers.tls.ca), *shlex.split(line), "--to-ca", str(target.servers.tls.ca), "--json"
    return Process(
        [sys.executable, "-m", "fileserver.cli", "fs", *options],
        env=os.environ | {f"QUINTET_{key}": value for key, value in environment.items()},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
    )


@contextmanager
def copying(line, source, target):
    """Run a standby, and yield a function that waits until it reports the source's version."""
    with started(line, source, target) as process:

        def caught_up():
            version = source.client.status()["version"]
            report = next(each for each in map(json.loads, process.stdout) if each["version"] == version)
            assert files_of(target.client) == files_of(source.client)
            assert report["behind_seconds"] >= 0
            return report["copied"], report["deleted"]

        yield caught_up
        process.terminate()
        assert process.wait(30) == 0


@pytest.mark.slow
@pytest.mark.in_every_sample
def test_switching_over_and_back_by_the_guide():
    with cluster(tls=True) as first, cluster(tls=True) as second:
        main, standby = Site(first, "anna"), Site(second, "bert")
        guide = GUIDE.read_text().replace("$MAIN", first.servers[0]).replace("$STANDBY", second.servers[0])
        forth, prove, catch_up_main, discard, back = re.findall(r"^ *quintet-fs (.* copy .*)", guide, re.MULTILINE)
        with main.client, standby.client:
            main.client.keep("shop/", days=30)
            main.client.write("shop/photo", os.urandom(5 << 20), attributes={"content-type": "image/png"})
            with copying(forth, main, standby) as caught_up:
                assert caught_up() == (1, 0)
                for price, servers in enumerate((first, second)):
                    servers.kill(), servers.restart()
                    main.client.write("shop/price", str(price))
                    caught_up()
                main.client.touch("shop/price", 9000)
                main.client.write("shop/closed", "1")
                caught_up()
            with started(prove, main, standby) as process:
                assert process.wait(30) == 0
            assert standby.client.stat("shop/price").expires_in_seconds
            main.client.write("shop/too-late", "1")
            first.kill()

            standby.client.revert("shop/price", standby.client.versions("shop/price")[-1].version)
            standby.client.write("shop/order", "1")

            first.restart()
            for line in (back, catch_up_main):
                with started(line, standby, main) as process:
                    assert process.wait(30) == 2
            assert main.client.exists("shop/too-late")
            with started(discard, standby, main) as process:
                assert json.loads(process.stdout.read()) == {"copied": 2, "deleted": 1, "equal": True}
            with copying(back, standby, main) as caught_up:
                assert caught_up() == (0, 0)
            assert main.client.read("shop/price").content == b"0"
            with copying(forth, main, standby) as caught_up:
                assert caught_up() == (0, 0)


def test_a_copy_with_the_least_permissions_is_listed_until_it_is_retired(capfd):
    with cluster(tls=True) as first, cluster(tls=True) as second:
        main = Site(first, "anna", "read")
        standby = Site(second, "bert", "write")
        line = f"--servers {first.servers[0]} copy --to {second.servers[0]}"
        with main.client, standby.client:
            standby.client.users.remove("anyone")
            standby.client.keep("", days=30, lock=True)
            main.client.keep("shop/", days=7)
            main.client.keep("archive/", days=90)
            main.client.write("shop/order", "paid")
            with copying(f"{line} --follow --delete", main, standby) as caught_up:
                caught_up()
                eventually(lambda: any(it["version"] for it in main.client.status()["standbys"]), "it isn't listed")
                main.client.delete("shop/order")
                caught_up()
            (advice,) = capfd.readouterr().err.splitlines()
            assert "'archive/' isn't copied: have the standby's own admin" in advice
            assert standby.client.versions("shop/order")[-1].is_kept
            with (
                Client(second.servers, tls=second.tls, auth=("bert", standby.token)) as copier,
                pytest.raises(DeniedError),
            ):
                copier.purge("shop/order")

            stopped_at = time.monotonic()
            first.kill()
            first.restart()
            main.client.write("shop/later", "1")
            stopped_seconds = time.monotonic() - stopped_at
            (lag,) = standby_metric(ServerStatus.parse(main.client.status())).samples
            assert lag.labels == {"standby": second.servers[0]}
            assert lag.value >= stopped_seconds
            table = invoke("fs", "--servers", first.servers[0], "--ca", str(first.tls.ca), "status").stdout.decode()
            assert f"standby {second.servers[0]}: " in table

            def remove(*words):
                options = "--servers", first.servers[0], "--ca", str(first.tls.ca), "--user", "operator"
                token = first.directory / "server-1/operator-token"
                return invoke("fs", *options, "--token-file", token, "members", "remove", *words)

            assert f"the status lists {second.servers[0]}" in remove(first.servers[0]).stderr.decode()
            assert b"give either ids" in remove("1", second.servers[0]).stderr
            assert remove(second.servers[0]).returncode == 0
            assert remove(second.servers[0]).returncode == 2
            assert main.client.status()["standbys"] == []


def _replace_by_an_empty_one(servers):
    servers.kill()
    for directory in filter(Path.is_dir, servers.directory.iterdir()):
        shutil.rmtree(directory)
        directory.mkdir(0o700)
    servers.restart()


def test_a_new_standby_is_filled_and_a_new_source_is_refused():
    with cluster() as first, cluster() as second, Client(second.servers) as target, Client(first.servers) as source:
        with pytest.raises(WrongSource, match="cluster to copy from"), following(source, source) as standby:
            catch_up(standby, source)
        source.write("a", "1"), source.write("b", "2")
        files = files_of(source)
        with following(source, target) as standby:
            catch_up(standby, source)
            _replace_by_an_empty_one(second)
            step_until(standby, lambda: files_of(target) == files)
            _replace_by_an_empty_one(first)
            with pytest.raises(WrongSource, match="replaced"):
                step_until(standby, lambda: False)
        with Client(first.servers) as new:
            new.write("heartbeat", "1")
            with following(new, target) as standby, pytest.raises(WrongSource, match="empty or new"):
                catch_up(standby, new)
        assert files_of(target) == files


def test_files_that_programs_wrote_to_the_standby_during_a_gap_stop_it():
    with cluster() as first, cluster() as second, Client(second.servers) as target, Client(first.servers) as source:
        source.write("a", "1")
        with following(source, target) as standby:
            catch_up(standby, source)
            target.write("order1", "1"), target.write("order2", "1")
            standby.state = State.COMPARING
            with pytest.raises(WrongSource, match="2 files that never came from the source"):
                step_until(standby, lambda: not target.exists("order1"))


@pytest.mark.slow
def test_copies_remember_their_source_when_its_history_has_forgotten_them():
    with cluster(history_bytes=0) as first, cluster() as second, cluster() as third:
        source, target, other = (Client(each.servers) for each in (first, second, third))
        with source, target, other:
            for name in "abc":
                source.write(name, "1", attributes={"mtime": "5"})
            assert copy(first, second, "--delete").returncode == 0
            assert target.info("a").attributes == {"mtime": "5"}
            other.write("d", "1")
            assert copy(third, second, "--delete").returncode == 2
            source.delete("a"), source.delete("b")
            assert copy(first, second, "--delete").stdout == b"0 files copied, 2 deleted; both clusters are equal\n"


def copy(source, target, *options):
    return invoke("fs", "--servers", source.servers[0], "copy", "--to", target.servers[0], *options)
