"""The ways in besides ``bin/fs``: both Python clients, HTTP, S3, memcached and the mount.

All ways use the same method names for the features that they have. A method takes strings, since a shell calls it too,
and returns bytes or None.
"""

import json
import os
import ssl
from base64 import b64encode
from collections.abc import Iterable
from contextlib import ExitStack, closing, suppress
from http.client import HTTPException, HTTPSConnection
from io import BytesIO
from itertools import product
from pathlib import Path, PurePosixPath
from urllib.parse import quote, urlsplit

import trio
from botocore.exceptions import ClientError as S3Error
from pymemcache import Client as MemcachedClient
from pymemcache import MemcacheError

from fileserver.client import AsyncClient, BadRequestError, ClientError
from fileserver.client.session import run
from fileserver.model.commands import DeleteVersion, Proposal
from fileserver.model.names import name_of, path_of
from tests.product.clusters import PATIENCE_SECONDS, Login, eventually
from tests.product.limits import small_limits
from tests.product.model import DAY_SECONDS, require
from tests.product.recipes import RECIPES
from tests.support import forms
from tests.support.s3_clients import s3_client, temporary_s3_client

_WRONG_VERSION = 10**12
_MARK = {"quintet-lock": "1"}


class Refused(Exception):
    """A server has answered with an error."""


class HttpRefused(Refused):
    def __init__(self, status, body):
        super().__init__(f"{status} {body.decode()}")
        self.status, self.body = status, body


METHODS_WITH_CONTENT = {
    *("write", "write_expiring", "write_keeping_expiry", "write_if_missing"),
    *("create", "create_lock_file", "replace", "append", "prepend", "patch", "upload"),
    *("append_with_key", "exchange", "write_marked"),
}
REFUSALS = (Refused, ClientError, S3Error, MemcacheError, OSError)
_ADDED_BY_PROXIES = {"Range": "bytes=0-1048575", "If-Modified-Since": "Sun, 06 Nov 1994 08:49:37 GMT"}


def listing(sizes: Iterable[tuple[str, int]]) -> bytes:
    """Return paths and sizes in one form, without folders."""
    return "".join(f"{path} {size}\n" for path, size in sizes if not path.endswith("/")).encode()


def as_argument(path):
    """Return a path as ``bin/fs`` takes it, even beside its lookalike."""
    return path if path_of(path.encode()) == path.encode() else name_of(path.encode()).decode()


def _range(offset: str, size: str) -> str:
    return f"bytes={offset}-{int(offset) + int(size) - 1}"


class Way(ExitStack):
    def __init__(self, login: Login) -> None:
        super().__init__()
        self.login = login


class Blocking(Way):
    def __init__(self, login):
        super().__init__(login)
        self.client = self.enter_context(login.client())

    def call(self, method, *arguments, **options):
        return getattr(self.client, method)(*arguments, **options)

    def read(self, path):
        return self.call("read", path).content

    def list(self, folder):
        return listing((each.path, each.size_bytes) for each in self.call("list", folder))

    def write(self, path, content):
        self.call("write", path, content)

    def read_range(self, path, offset, size):
        return self.call("read", path, offset=int(offset), length=int(size)).content

    def write_expiring(self, path, seconds, content):
        self.call("write", path, content, expires_in_seconds=int(seconds))

    def create(self, path, content):
        self.call("cas", path, 0, content)

    def create_lock_file(self, path, content):
        self.call("cas", path, 0, content, expires_in_seconds=DAY_SECONDS, attributes=_MARK)

    def write_marked(self, path, expiry, content):
        """Write a file with a lock's mark but no TTL. ``expiry`` says whether to ``keep`` or ``drop`` its deadline."""
        self.call("write", path, content, keep_expiry=expiry == "keep", attributes=_MARK)

    def create_announcement_file(self, path, content):
        attributes = {**_MARK, "quintet-announcer": "1"}
        self.call("cas", path, 0, content, expires_in_seconds=DAY_SECONDS, attributes=attributes)

    def delete_current(self, path):
        """Delete a file by its version, which works even for a held lock."""
        self.call("delete", path, self.client.stat(path).version)

    def touch_current(self, path, seconds):
        self.touch_version(path, seconds, self.client.stat(path).version)

    def add_mark(self, path):
        self.call("set_attributes", path, _MARK)

    def replace(self, path, which, content):
        """Replace a file on the condition that it has its ``current`` version, or a ``wrong`` one."""
        version = self.client.stat(path).version if which == "current" else _WRONG_VERSION
        self.call("cas", path, version, content)

    def write_if_missing(self, path, other_path, content):
        with self.client.transaction() as transaction:
            transaction.write(path, BytesIO(content))
            transaction.check(other_path, 0)

    def delete_version(self, path, number):
        command = DeleteVersion(name_of(path.encode()), int(number))
        run(self.client.session.call(Proposal((command,))))

    def undo(self, path, *switches):
        versions = sorted(each.version for each in self.call("versions", path))
        self.call("revert", path, versions[-2], **dict.fromkeys(switches, True))

    def append(self, path, content):
        self.call("append", path, content)

    def patch(self, path, offset, content):
        self.call("patch", path, int(offset), content)

    def truncate(self, path, size):
        self.call("truncate", path, int(size))

    def delete(self, path):
        self.call("delete", path)

    def touch(self, path, seconds):
        self.call("touch", path, int(seconds))

    def touch_version(self, path, seconds, version):
        self.call("touch", path, int(seconds), version=int(version))

    def write_keeping_expiry(self, path, content):
        self.call("write", path, content, keep_expiry=True)

    def increment(self, path, by, seconds):
        return str(self.call("increment", path, int(by), expires_in_seconds=int(seconds))).encode()

    def replace_by_size(self, path, seconds):
        self.call("update", path, lambda content: b"%d" % len(content), expires_in_seconds=int(seconds))

    def rename(self, path, target):
        self.call("rename", path, target)

    def copy(self, path, target):
        self.call("copy", path, target)

    def make_private(self, path):
        self.call("set_attributes", path, {"mode": "0100600"})

    def read_at(self, path, version):
        return self.call("read", path, at=int(version)).content

    def delete_all(self, folder):
        self.call("delete_all", folder)

    def purge_all(self, prefix):
        self.call("purge_all", prefix)

    def rename_all(self, folder, target, *switches):
        self.call("rename_all", folder, target, **dict.fromkeys(switches, True))

    def revert_all(self, folder, version, *switches):
        self.call("revert_all", folder, int(version), **dict.fromkeys(switches, True))

    def undo_changes(self, path, since, until, by, *switches):
        options = dict.fromkeys(switches, True)
        self.call("undo", path, int(since), until=int(until) if until else None, by=by or None, **options)

    def take_turns(self, path, count):
        """Let tasks queue for a lock, one after the other. Return a line for each start and end of a turn."""
        lines = []

        async def take_turn(client, number):
            async with client.lock(path, lease_seconds=DAY_SECONDS):
                lines.append(f"{number} begins\n")
                await client.exists(path)
                lines.append(f"{number} ends\n")

        async def queue_up():
            async with self.login.client(AsyncClient) as client, trio.open_nursery() as nursery:
                with self.client.lock(path, lease_seconds=DAY_SECONDS), trio.fail_after(PATIENCE_SECONDS):
                    for number in range(int(count)):
                        nursery.start_soon(take_turn, client, number)
                        while len(await client.list(f"{path}.waiting-")) <= number:  # noqa: ASYNC110
                            await trio.sleep(0.01)

        trio.run(queue_up)
        return "".join(lines).encode()

    def follow_recipe(self, path, recipe):
        with small_limits({"recipe"}), self.login.client() as first, self.login.client() as second:
            RECIPES[recipe](first, second, path)

    def mirror(self, folder):
        """Print the sizes of a mirror's files after each change."""
        with self.client.mirror(folder) as mirror:
            while mirror.wait():
                print({name: len(content) for name, content in mirror.items()}, flush=True)  # noqa: T201

    def watch_leader(self, path, tell=print):
        """Report each leader, until this way is closed, or the name has an ordinary file."""
        with suppress(BadRequestError):
            for leader in self.client.watch_leader(path):
                tell(leader)


class Transactional(Blocking):
    """Makes each change in a transaction."""

    def call(self, method, *arguments, **options):
        if method in {"read", "list", "revert_all"}:
            return super().call(method, *arguments, **options)
        with self.client.transaction() as transaction:
            return getattr(transaction, method)(*arguments, **options)


class Asynchronous(Blocking):
    def call(self, method, *arguments, **options):
        async def call():
            async with self.login.client(AsyncClient) as client:
                return await getattr(client, method)(*arguments, **options)

        return trio.run(call)


class Gateway(Way):
    """The base of the ways through a server's gateway."""

    def __init__(self, login):
        super().__init__(login)
        self._tls = ssl.create_default_context(cafile=login.authority)

    def _send(self, port_offset, method, target, content=None, **headers):
        address = self.login.address(port_offset)
        connection = HTTPSConnection(*address, context=self._tls, timeout=2 * PATIENCE_SECONDS)
        with closing(connection):
            connection.request(method, target, content, headers)
            response = connection.getresponse()
            body = response.read()
        if response.status >= 300:
            raise HttpRefused(response.status, body)
        return body


class Http(Gateway):
    def __init__(self, login):
        super().__init__(login)
        # Most steps wait for the gateway first, and a TLS handshake costs ten times as much as the request.
        self._probe = self.enter_context(closing(self._connect(0)))

    def _ask(self, method, target, content=None, **headers):
        if method not in ("GET", "HEAD"):
            headers |= _ADDED_BY_PROXIES
        return self._send(100, method, target, content, **headers, **self._credentials(self.login))

    def request(self, method, target):
        return self._ask(method, target)

    def get_through_proxy(self, target):
        return self._ask("GET", target, **{"X-Forwarded-For": "203.0.113.7"})

    def set_user(self, name, level, prefix):
        return self._ask("PUT", f"/users/{name}", json.dumps({level: [prefix]}))

    def new_secret(self, name, kind):
        """Issue a token or a key, and store it where `Login` looks for it."""
        secret = json.loads(self._ask("POST", f"/users/{name}/{kind}"))[kind]
        (self.login.directory / f"{name}.{kind}").write_text(f"{secret}\n")

    def _connect(self, place):
        """Return a connection to one of the servers, once its gateway works."""
        login = self.login._replace(servers=self.login.servers[place:])
        if place:  # The caller has waited for the first.
            with Http(Login.read(login.directory, "admin", login.servers)) as admin:
                admin.await_gateway()
        return HTTPSConnection(*login.address(100), context=self._tls, timeout=2 * PATIENCE_SECONDS)

    @staticmethod
    def _credentials(login):
        return {"Authorization": f"Bearer {login.user}.{login.token}"} if login.token else {}

    @staticmethod
    def _answer(connection):
        response = connection.getresponse()
        return response.status, response.getheader("ETag"), response.read().decode()

    def exchange(self, place, method, target, headers, content):
        """Send any request to one server, with headers in JSON. Return the status, the ETag and the body in JSON."""
        with closing(self._connect(int(place))) as connection:
            connection.request(method, target, content, json.loads(headers) | self._credentials(self.login))
            return json.dumps(self._answer(connection)).encode()

    def race(self, method, target, users, *keys):
        """Send two copies of each user's request with each key, before reading any answer. Return those in JSON."""
        logins = [Login.read(self.login.directory, user, self.login.servers) for user in users.split(",")]
        requests = [(login, key) for key, login, _ in product(keys, logins, range(2))]
        with ExitStack() as stack:
            connections = [stack.enter_context(closing(self._connect(0))) for _ in requests]
            for connection, (login, _) in zip(connections, requests, strict=True):
                connection.request("GET", "/rights", headers=self._credentials(login))  # Signing in takes a while.
                self._answer(connection)
            for connection, (login, key) in zip(connections, requests, strict=True):
                headers = {"Idempotency-Key": key} | self._credentials(login)
                connection.request(method, target, f"{login.user}:{key};", headers)
            answers = zip(requests, map(self._answer, connections), strict=True)
            return json.dumps([(login.user, key, answer) for (login, key), answer in answers]).encode()

    def await_gateway(self):
        """Wait until more than the probes work. A server starts its gateway in the background."""

        def answers():
            try:
                self._probe.request("GET", "/files?limit=1", headers=self._credentials(self.login))
                status, _, _ = self._answer(self._probe)
            except (HTTPException, OSError):
                self._probe.close()  # The next request opens it again.
                return False
            return status == 200

        eventually(answers, "HTTP doesn't work")

    def create_lock_file(self, path, content):
        self._ask("POST", f"/locks/{quote(path)}?expires_in={DAY_SECONDS}", content)

    def queue_for_lock(self, path):
        """Wait behind a Python client, and check that only the new token works afterwards."""
        lock = f"/locks/{quote(path)}"
        lease = f"expires_in={DAY_SECONDS}"
        credentials = self._credentials(self.login)

        with self.login.client() as client, closing(self._connect(0)) as connection:

            def require_status(wanted, method, query):
                connection.request(method, f"{lock}?{query}", headers=credentials)
                status, etag, body = self._answer(connection)
                require((status, etag) == (wanted, None), f"{method} {query} got {status}, the ETag {etag} and {body}")

            with client.lock(PurePosixPath(path), lease_seconds=DAY_SECONDS) as former:
                require_status(409, "POST", lease)
                connection.request("POST", f"{lock}?{lease}&wait=60", headers=credentials)
                eventually(lambda: client.list(name_of(f"{path}.waiting-".encode())), "the request doesn't queue")
            status, _, body = self._answer(connection)
            require(status == 201, f"the waiter got {body}")
            token = json.loads(body)["token"]
            require_status(409, "PATCH", f"token={former.version}&{lease}")
            require_status(409, "DELETE", f"token={former.version}")
            require_status(204, "PATCH", f"token={token}&{lease}")
            require_status(204, "DELETE", f"token={token}")

    def read(self, path):
        return self._ask("GET", f"/files/{quote(path)}")

    def list(self, folder):
        files, after = [], ""
        while after is not None:
            page = json.loads(self._ask("GET", f"/files?prefix={quote(folder)}&limit=2{after}"))
            files += page["files"]
            after = page["next"] and f"&after={quote(page['next'])}"
        return listing((each["path"], each["size"]) for each in files)

    def write(self, path, content):
        self._ask("PUT", f"/files/{quote(path)}", content)

    def read_range(self, path, offset, size):
        return self._ask("GET", f"/files/{quote(path)}", Range=_range(offset, size))

    def write_expiring(self, path, seconds, content):
        self._ask("PUT", f"/files/{quote(path)}", content, **{"Expires-In": str(seconds)})

    def create(self, path, content):
        self._ask("PUT", f"/files/{quote(path)}", content, **{"If-None-Match": "*"})

    def replace(self, path, which, content):
        version = _WRONG_VERSION
        if which == "current":
            version = json.loads(self._ask("GET", f"/files?prefix={quote(path)}&limit=1"))["files"][0]["version"]
        self._ask("PUT", f"/files/{quote(path)}", content, **{"If-Match": f'"{version}"'})

    def append(self, path, content):
        self._ask("POST", f"/files/{quote(path)}?append", content)

    def append_with_key(self, path, key, content):
        self._ask("POST", f"/files/{quote(path)}?append", content, **{"Idempotency-Key": key})

    def write_if_missing(self, path, other_path, content):
        write = {"do": "write", "path": path, "base64": b64encode(content).decode()}
        check = {"do": "check", "path": other_path, "version": 0}
        self._ask("POST", "/transaction", json.dumps({"steps": [write, check]}))

    def write_keeping_expiry(self, path, content):
        self._ask("PUT", f"/files/{quote(path)}", content, **{"Expires-In": "keep"})

    def increment(self, path, by, seconds):
        return self._ask("POST", f"/files/{quote(path)}?incr={by}", **{"Expires-In": str(seconds)})

    def touch_version(self, path, seconds, version):
        self._ask("PATCH", f"/files/{quote(path)}", **{"Expires-In": str(seconds), "If-Match": f'"{version}"'})

    def delete(self, path):
        self._ask("DELETE", f"/files/{quote(path)}")

    def rename(self, path, target):
        self._ask("MOVE", f"/files/{quote(path)}", Destination=f"/files/{quote(target)}")

    def copy(self, path, target):
        self._ask("COPY", f"/files/{quote(path)}", Destination=f"/files/{quote(target)}")

    def read_at(self, path, version):
        return self._ask("GET", f"/files/{quote(path)}?at={version}")

    def delete_all(self, folder):
        self._ask("DELETE", f"/files?prefix={quote(folder)}")

    def rename_all(self, folder, target, *switches):
        query = "".join(f"?{each}=1" for each in switches)
        self._ask("MOVE", f"/files/{quote(folder)}{query}", Destination=f"/files/{quote(target)}")

    def revert_all(self, folder, version, *switches):
        self._ask("POST", f"/revert?prefix={quote(folder)}&at={version}" + "".join(f"&{each}=1" for each in switches))

    def undo_changes(self, path, since, until, by, *switches):
        given = {"prefix": path, "since": since, "until": until, "by": by} | dict.fromkeys(switches, 1)
        self._ask("POST", "/undo?" + "&".join(f"{key}={quote(str(value))}" for key, value in given.items() if value))


class S3(Gateway):
    def __init__(self, login):
        super().__init__(login)
        port = login.address(300)[1]
        self._s3 = self.enter_context(s3_client(port, login.user, login.key or "no key", login.authority))

    @staticmethod
    def _object(path):
        return dict(zip(("Bucket", "Key"), path.split("/", 1), strict=True))

    def read(self, path):
        return self._s3.get_object(**self._object(path))["Body"].read()

    def list(self, folder):
        bucket, prefix = folder.split("/", 1)
        pages = self._s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix, MaxKeys=2)
        return listing((f"{bucket}/{each['Key']}", each["Size"]) for page in pages for each in page.get("Contents", ()))

    def write(self, path, content):
        self._s3.put_object(**self._object(path), Body=content)

    def read_range(self, path, offset, size):
        return self._s3.get_object(**self._object(path), Range=_range(offset, size))["Body"].read()

    def create(self, path, content):
        self._s3.put_object(**self._object(path), Body=content, IfNoneMatch="*")

    def replace(self, path, which, content):
        tag = self._s3.head_object(**self._object(path))["ETag"] if which == "current" else f'"{_WRONG_VERSION:032}"'
        self._s3.put_object(**self._object(path), Body=content, IfMatch=tag)

    def delete(self, path):
        self._s3.delete_object(**self._object(path))

    def copy(self, path, target):
        self._s3.copy_object(**self._object(target), CopySource=self._object(path))

    def request(self, operation, arguments):
        """Call any method of the SDK, with arguments and a result in JSON."""
        result = getattr(self._s3, operation)(**json.loads(arguments))
        if "Body" in result:
            return result["Body"].read()
        del result["ResponseMetadata"]
        return f"{json.dumps(result, default=str)}\n".encode()

    def version_id(self, path, place):
        """Return the id of a version or a delete marker. The newest one has the place 0."""
        bucket, key = path.split("/", 1)
        pages = self._s3.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix=key, MaxKeys=1)
        versions = [each for page in pages for kind in ("Versions", "DeleteMarkers") for each in page.get(kind, ())]
        return versions[int(place)]["VersionId"].encode()

    def read_unsigned(self, path):
        return self._send(300, "GET", f"/{quote(path)}")

    def upload(self, path, how, content):
        """Write an object in another way than with a plain put."""
        place = self._object(path)
        if how == "link":
            url = urlsplit(self._presign_upload(place))
            self._send(300, "PUT", f"{url.path}?{url.query}", content)
        elif how == "form":
            body = forms.form_body(self._s3.generate_presigned_post(**place)["fields"], content)
            self._send(300, "POST", f"/{place['Bucket']}", body, **{"Content-Type": forms.CONTENT_TYPE})
        elif how == "temporary":
            self._put_with_temporary_key(path, content)
        else:
            self._upload_part(place, content, is_completed=how == "multipart")

    def _put_with_temporary_key(self, path, content):
        login = self.login
        policy = {"Statement": {"Effect": "Allow", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{path}"}}
        with temporary_s3_client(
            login.address(300)[1], login.user, login.key or "no key", policy, login.authority
        ) as s3:
            s3.put_object(**self._object(path), Body=content)

    def _presign_upload(self, place):
        """Return a URL with a signed header in its query, and a parameter for responses, as JavaScript's SDKs do."""

        def add_parameters(request, **_):
            request.params |= {"x-amz-acl": "private", "response-content-type": "text/plain"}

        event = "before-sign.s3.PutObject"
        self._s3.meta.events.register(event, add_parameters)
        try:
            return self._s3.generate_presigned_url("put_object", place | {"ACL": "private"})
        finally:
            self._s3.meta.events.unregister(event, add_parameters)

    def _upload_part(self, place, content, *, is_completed):
        place["UploadId"] = self._s3.create_multipart_upload(**place)["UploadId"]
        try:
            self._s3.upload_part(**place, PartNumber=1, Body=content)
            parts = [{"PartNumber": 1, "ETag": each["ETag"]} for each in self._s3.list_parts(**place)["Parts"]]
            if is_completed:
                self._s3.complete_multipart_upload(**place, MultipartUpload={"Parts": parts})
        finally:
            with suppress(S3Error):  # A completed upload is gone.
                self._s3.abort_multipart_upload(**place)


class Memcached(Way):
    def __init__(self, login):
        super().__init__(login)
        self._tls = ssl.create_default_context(cafile=login.authority)

    def _ask(self, method, path, *arguments, **options):
        client = MemcachedClient(self.login.address(200), tls_context=self._tls, default_noreply=False)
        with closing(client):
            if self.login.token:
                client.set("sign-in", f"{self.login.user} {self.login.token}")
            answer = getattr(client, method)(name_of(path.encode()).decode(), *arguments, **options)
        if answer is None or answer is False:
            raise Refused("not found")
        return answer

    def read(self, path):
        return self._ask("get", path)

    def write(self, path, content):
        self._ask("set", path, content, flags=7)

    def write_expiring(self, path, seconds, content):
        self._ask("set", path, content, expire=int(seconds))

    def create(self, path, content):
        self._ask("add", path, content)

    def replace(self, path, which, content):
        version = self._ask("gets", path)[1] if which == "current" else _WRONG_VERSION
        self._ask("cas", path, content, version)

    def prepend(self, path, content):
        self._ask("prepend", path, content)

    def count(self, path, by):
        return b"%d" % self._ask("incr" if int(by) > 0 else "decr", path, abs(int(by)))

    def append(self, path, content):
        self._ask("append", path, content)

    def delete(self, path):
        self._ask("delete", path)

    def touch(self, path, seconds):
        self._ask("touch", path, int(seconds))


class Mount(Way):
    """Uses the admin's mount of all files."""

    def _local(self, path, *, is_new=False) -> Path:
        local = self.login.directory / "mnt" / path
        if is_new:
            local.parent.mkdir(parents=True, exist_ok=True)
        return local

    def read(self, path):
        return self._local(path).read_bytes()

    def read_range(self, path, offset, size):
        with self._local(path).open("rb", buffering=0) as file:
            return os.pread(file.fileno(), int(size), int(offset))

    def list(self, folder):
        top = self._local("")
        paths = [Path(parent, name) for parent, _, names in os.walk(top / folder) for name in names]
        return listing(sorted((str(path.relative_to(top)), path.stat().st_size) for path in paths))

    def write(self, path, content):
        self._local(path, is_new=True).write_bytes(content)

    def append(self, path, content):
        with self._local(path, is_new=True).open("ab") as file:
            file.write(content)

    def patch(self, path, offset, content):
        with self._local(path).open("r+b") as file:
            file.seek(int(offset))
            file.write(content)

    def truncate(self, path, size):
        os.truncate(self._local(path), int(size))

    def delete(self, path):
        self._local(path).unlink()

    def rename(self, path, target):
        self._local(path).rename(self._local(target, is_new=True))

    def make_private(self, path):
        self._local(path).chmod(0o600)


WAYS = {
    "client": Blocking,
    "transaction": Transactional,
    "async": Asynchronous,
    "http": Http,
    "s3": S3,
    "memcached": Memcached,
    "mount": Mount,
}


def ways_to(method: str) -> tuple[str, ...]:
    return tuple(name for name, way in WAYS.items() if hasattr(way, method))
