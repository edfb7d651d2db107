"""One key destroys a versioned bucket while another keeps uploading, and ``bin/fs undo --by`` repairs that."""

import random
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from threading import Event

import boto3
import pytest
from botocore.config import Config

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.clusters import program_command

OBJECTS = 10_000
LARGE_EVERY = 500


def s3_client(servers, server, user, key):
    config = Config(retries={"total_max_attempts": 10, "mode": "standard"}, proxies={})
    endpoint = f"http://{servers.address(server, 's3')}"
    return closing(
        boto3.client(
            "s3", "moon-1", endpoint_url=endpoint, aws_access_key_id=user, aws_secret_access_key=key, config=config
        )
    )


def content_of(number):
    return random.Random(number).randbytes(100 if number % LARGE_EVERY else 200_000)


def keep_uploading(s3, is_over):
    """Return the objects that were uploaded."""
    uploaded = {}
    for number in count():
        uploaded[f"photos/new/{number}"] = content = b"upload %d" % number
        s3.put_object(Bucket="photos", Key=f"new/{number}", Body=content)
        if is_over.wait(0.05):
            return uploaded
    raise AssertionError


@pytest.mark.slow
@pytest.mark.timeout(280)
def test_undo_restores_every_byte_and_loses_no_upload_although_the_leader_crashes(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    good = {f"photos/{number:05}": content_of(number) for number in range(OBJECTS)}
    keys = [name.removeprefix("photos/") for name in good]
    with cluster(3) as servers, Client(servers.servers, auth=servers.operator, timeout_seconds=60) as operator:
        operator.users.add("root", admin=[""])
        token = tmp_path / "token"
        token.write_text(operator.users.add("anna", write=["photos/"]))
        operator.users.remove("anyone")
        operator.keep("photos/", days=30)
        for user in "app", "stolen":
            operator.users.add(user, write=["photos/"])
        for start in range(0, OBJECTS, 100):
            with operator.transaction() as changes:
                for key in keys[start : start + 100]:
                    changes.write(f"photos/{key}", good[f"photos/{key}"])
        leader = servers.leader()
        follower = min({1, 2, 3} - {leader})
        is_over = Event()
        with (
            s3_client(servers, follower, "app", operator.users.new_key("app")) as app,
            s3_client(servers, follower, "stolen", operator.users.new_key("stolen")) as stolen,
            ThreadPoolExecutor() as threads,
        ):
            uploads = threads.submit(keep_uploading, app, is_over)
            try:
                for key in keys[::10]:
                    stolen.put_object(Bucket="photos", Key=key, Body=b"encrypted")
                deleted = [{"Key": key} for number, key in enumerate(keys) if number % 10]
                for start in range(0, len(deleted), 1000):
                    stolen.delete_objects(Bucket="photos", Delete={"Objects": deleted[start : start + 1000]})

                login = (
                    "--servers",
                    ",".join(servers.servers),
                    "--user",
                    "anna",
                    "--token-file",
                    token,
                    "--timeout",
                    "60",
                )
                undo = program_command("fs", *login, "undo", "photos/", "--since", "1h", "--by", "stolen")
                with operator.watch("photos/0") as changes, subprocess.Popen(undo, stdin=subprocess.DEVNULL) as process:
                    next(iter(changes))  # The first batch is done.
                    servers.kill(leader)
                assert process.returncode == 0
            finally:
                is_over.set()
            expected = good | uploads.result()
        with operator.dump("photos/") as files:
            assert {each.text_name: files.read() for each in files} == expected
