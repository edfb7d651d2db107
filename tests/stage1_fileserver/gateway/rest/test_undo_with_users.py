"""``POST /undo`` on a server with users, who also work through S3."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any, NamedTuple
from uuid import uuid4

import pytest

from tests.support.gateway import Answer, Web
from tests.support.s3_clients import s3_client
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full
PARTS = (b"1" * (5 << 20), b"2" * 1000)


class User(NamedTuple):
    web: Callable[..., Answer]
    s3: Any


@pytest.fixture(scope="module")
def users() -> Iterator[dict[str, User]]:
    """An admin, anna and ben who may write in two buckets, and a reader. Only ``kept`` has a rule."""
    with pytest.MonkeyPatch.context() as patch, server_without_raft() as server, ExitStack() as stack:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        web = admin = Web(server.address(port="http").port, server.address().port)
        writer = {"write": ["kept/", "logged/"], "read": ["kept/", "logged/"]}
        found = {}
        for name, rights in {"root": {"admin": [""]}, "anna": writer, "ben": writer, "reader": {"read": [""]}}.items():
            token = admin("PUT", f"/users/{name}", json.dumps(rights)).json["token"]
            own = partial(web, Authorization=f"Bearer {name}.{token}")
            if name == "root":
                admin = own
            key = admin("POST", f"/users/{name}/key").json["key"]
            found[name] = User(own, stack.enter_context(s3_client(server.address(port="s3").port, name, key)))
        assert admin("DELETE", "/users/anyone").status == 204
        for bucket in ("kept", "logged"):
            found["root"].s3.create_bucket(Bucket=bucket)
        assert admin("PUT", "/rules?prefix=kept/").status == 204
        yield found


def next_version(user: User, bucket: str) -> int:
    return user.web("GET", f"/files?prefix={bucket}/&limit=0").json["version"] + 1


@pytest.mark.parametrize("bucket", ["kept", "logged"])
def test_by_selects_the_user_who_signed_in(users: dict[str, User], bucket: str) -> None:
    anna, ben, reader = (users[name].web for name in ("anna", "ben", "reader"))
    folder, since = f"{bucket}/{uuid4()}/", next_version(users["anna"], bucket)
    anna("PUT", f"/files/{folder}annas", b"")
    ben("PUT", f"/files/{folder}bens", b"", Client_Name="anna")
    url = f"/undo?prefix=&since={since}&by=anna"
    assert reader("POST", url).status == 403
    assert ben("POST", url).json["undone"] == 1
    assert [anna("HEAD", f"/files/{folder}{name}").status for name in ("annas", "bens")] == [404, 200]
    assert anna("GET", f"/log?prefix={folder}").json["changes"][-1]["client"] == "ben"
    assert anna("POST", url).json["undone"] == 0


def test_files_that_a_user_may_not_read_are_neither_named_nor_changed(users: dict[str, User]) -> None:
    root, anna = users["root"], users["anna"]
    since = next_version(root, "kept")
    for _ in range(2):
        root.web("PUT", "/files/secret/plan", b"")
    assert anna.web("POST", f"/undo?prefix=secret/&since={since}&until={since}").status == 403
    assert anna.web("POST", f"/undo?prefix=&since={since}&until={since}").json["undone"] == 0
    assert root.web("HEAD", "/files/secret/plan").status == 200


def describe(s3: Any, **where: str) -> dict[str, Any]:
    found = s3.get_object(**where)
    fields = {name: found[name] for name in ("ETag", "Metadata", "ContentType", "CacheControl")}
    return fields | {"content": found["Body"].read(), "tags": s3.get_object_tagging(**where)["TagSet"]}


@pytest.mark.parametrize("mistake", ["delete", "overwrite"])
@pytest.mark.parametrize("is_multipart", [False, True], ids=["plain", "multipart"])
@pytest.mark.parametrize("bucket", ["kept", "logged"])
def test_an_object_comes_back_whole(users: dict[str, User], bucket: str, is_multipart: bool, mistake: str) -> None:
    anna, ben = users["anna"], users["ben"]
    where = {"Bucket": bucket, "Key": str(uuid4())}
    details = {"Metadata": {"camera": "x100"}, "Tagging": "trip=rome", "ContentType": "a/b", "CacheControl": "no-cache"}
    if is_multipart:
        upload = where | {"UploadId": anna.s3.create_multipart_upload(**where, **details)["UploadId"]}
        parts = [
            {"PartNumber": number, "ETag": anna.s3.upload_part(**upload, PartNumber=number, Body=part)["ETag"]}
            for number, part in enumerate(PARTS, 1)
        ]
        anna.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    else:
        anna.s3.put_object(**where, **details, Body=b"good")
    good, since = describe(anna.s3, **where), next_version(anna, bucket)
    if mistake == "delete":
        ben.s3.delete_object(**where)
    else:
        ben.s3.put_object(**where, Body=b"evil", Metadata={"ransom": "1"}, Tagging="paid=no")
    url = f"/undo?prefix={bucket}/&since={since}&by=ben"
    assert anna.web("POST", url).json["undone"] == 1
    restored = describe(anna.s3, **where)
    assert [name for name in good if restored[name] != good[name]] == []
    assert users["root"].web("POST", url).json["undone"] == 0
