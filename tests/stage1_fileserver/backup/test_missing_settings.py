"""``copy --check`` says what a failover would lack."""

import pytest

from fileserver.backup.missing_settings import missing_settings
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.access.domain import Domain
from fileserver.model.commands import ANY_VERSION, RestrictMembers, SetBucket, SetDomain, SetLifecycle, SetObjectLock
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.schema import to_json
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
        client.users.add("anyone", write=[""], has_token=False)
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


def test_public_names_and_settings_without_a_comparison_of_their_own_are_named():
    with (
        server_without_raft() as main,
        server_without_raft() as spare,
        Client(main.servers, auth=main.operator) as source,
        Client(spare.servers, auth=spare.operator) as target,
    ):

        def missing():
            return run(missing_settings(source.session, target.session, b"shop/"))

        def set_name(client, name, expires_us=2**57):
            domain = Domain(name, (name,), expires_us, chain="chain", key="key")
            run(client.session.call_idempotent([SetDomain(to_json(domain))]))

        for client in source, target:
            client.users.add("root", admin=[""])
            client.users.add("crawler", read=["shop/"])
            set_name(client, "both.test")
        set_name(source, "expired.test")
        set_name(target, "expired.test", expires_us=1)
        set_name(source, "absent.test")
        source.users.change("crawler", requests_per_second=5, expires="90d")
        token = source.users.add("reader", read=["shop/"])
        target.users.add("reader", read=["shop/"])
        run(source.session.call_idempotent([RestrictMembers(True)]))
        expired, absent, expiry, limit, restriction = missing()
        assert "users change --expires" in expiry
        assert ("domain expired.test" in expired, "domain absent.test" in absent) == (True, True)
        assert "requests_per_second of user 'crawler'" in limit
        assert "members restrict" in restriction
        with Client(main.servers, auth=("reader", token)) as reader:
            assert run(missing_settings(reader.session, target.session, b"shop/"))[:3] == [expired, absent, restriction]

        for name in ("expired.test", "absent.test"):
            set_name(target, name)
        target.users.change("crawler", requests_per_second=9, expires="90d")
        run(target.session.call_idempotent([RestrictMembers(True)]))
        assert not missing()
