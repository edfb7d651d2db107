"""``copy --check`` says what a failover would lack."""

import pytest

from fileserver.backup.missing_settings import missing_settings
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.commands import ANY_VERSION, SetBucket, SetLifecycle, SetObjectLock
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle
from fileserver.model.s3.buckets import BucketSettings
from tests.support.programs import invoke
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full
FOR_ANY_READER = ["versioning", "locked retention", "Object Lock", "legal holds", "lifecycle", "bucket policy", "quota"]


def configure(server):
    settings = BucketSettings({"cors": "<rules/>", "policy": "{}"}, public=((b"get", b"shop/"),))
    lifecycle = encode_lifecycle([LifecycleRule("old", prefix="tmp/", date_us=1)])
    with Client(server.servers, auth=server.operator) as client:
        client.write("shop/", "")
        client.keep("shop/")
        client.keep("archive/", days=7, lock=True)
        client.users.set_quota("shop/", bytes_max=10**6)
        bucket = SetBucket(name=b"shop/", content=settings.encoded, if_checksum=ANY_VERSION)
        run(client.session.call_idempotent([bucket, SetLifecycle(b"shop/", lifecycle), SetObjectLock(b"shop/")]))
        client.users.add("root", admin=[""])
        return client.users.add("webshop", write=["shop/", "archive/"])


def test_settings_are_named_until_the_standby_has_them():
    with server_without_raft() as main, server_without_raft() as spare:

        def missing(prefix=b"", auth=main.operator):
            with Client(main.servers, auth=auth) as source, Client(spare.servers, auth=spare.operator) as target:
                return "\n".join(run(missing_settings(source.session, target.session, prefix)))

        assert not missing()
        token = configure(main)
        as_admin = missing()
        assert [each for each in (*FOR_ANY_READER, "cors", "webshop") if each not in as_admin] == []
        as_user = missing(auth=("webshop", token))
        assert [each for each in (*FOR_ANY_READER, "weren't compared") if each not in as_user] == []
        assert "shop" not in missing(b"other/")

        command = "fs", "--servers", main.servers[0], "copy", "--to", spare.servers[0]
        invoke(*command)
        checked = invoke(*command, "--check")
        assert (checked.returncode, checked.stdout) == (0, b"no differences\n")
        assert b"bucket policy of 'shop/'" in checked.stderr

        configure(spare)
        (remaining,) = missing().splitlines()
        assert "legal holds" in remaining


def test_a_user_of_the_same_name_also_needs_the_permissions_and_a_key():
    with (
        server_without_raft() as main,
        server_without_raft() as spare,
        Client(main.servers, auth=main.operator) as source,
        Client(spare.servers, auth=spare.operator) as target,
    ):

        def missing(prefix=b""):
            return run(missing_settings(source.session, target.session, prefix))

        for client in source, target:
            client.users.add("root", admin=[""])
            client.users.add("restic", read=["backups/"])
        source.users.change("restic", write=["backups/"])
        source.users.new_key("restic")
        source.users.change("anyone", read=["site/"])
        target.users.remove("anyone")
        permissions, keys = missing()
        assert "permissions of these users: anyone, restic;" in permissions
        assert "S3 keys of these users: restic;" in keys
        assert not missing(b"other/")

        target.users.change("restic", write=["backups/daily/"])
        target.users.new_key("restic")
        assert missing(b"backups/")
        assert not missing(b"backups/daily/")
