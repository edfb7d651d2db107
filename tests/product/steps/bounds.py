"""The exact bounds that quotas and retention rules set.

The model doesn't count kept versions, so it tolerates any refusal under a quota. These steps therefore use a bucket of
their own, which no other step or rule touches.
"""

from contextlib import contextmanager

from tests.product.clusters import eventually
from tests.product.model import require
from tests.product.steps import step
from tests.product.steps.files import check_way
from tests.product.world import assume

_FILE_BYTES = 70_000
"""More than the main cluster's history holds, so only a rule can keep such a version."""


@contextmanager
def separate_folder(world):
    assume(not world.model.lacks_room)
    bucket = f"{world.top[:-1]}-{world.number()}/"
    with world.using(world.here):
        world.manage("mkdir", bucket)
        yield f"{bucket}folder/"
        world.manage("rm", "-r", bucket)


@step("quota", way=("client", "transaction", "http", "s3", "memcached"), unit=("--files", "--bytes"))
def exhaust_quota(world, way, unit):
    """A quota for one file admits one, refuses a second, and has room again after a deletion."""
    check_way(world, way)
    with separate_folder(world) as folder:

        def is_accepted(name):
            return not world.via(way, "write", folder + name, data=world.data(_FILE_BYTES)).status

        world.manage("quota", folder, unit, 1 if unit == "--files" else 100_000)
        require(is_accepted("first"), "a quota refuses a file that fits")
        require(not is_accepted("second"), "a quota admits a file that doesn't fit")
        world.manage("delete", f"{folder}first")
        require(is_accepted("second"), "a quota still counts a deleted file")
        world.manage("quota", folder, "--none")
        require(is_accepted("third"), "a quota that was removed still applies")


@step("keep", limit=(("--versions", 2), ("--days", 0.00001), ("--off",)))
def limit_versions(world, limit):
    """A rule keeps every version until it gets a limit, and then just the newest ones."""
    wanted_count = {"--versions": 2, "--days": 0, "--off": 3}[limit[0]]
    admin = world.admin(world.here)
    with separate_folder(world) as folder:
        path, written = f"{folder}file", {}

        def kept_count():
            return sum(rule.kept_versions for rule in admin.rules(folder))

        world.manage("keep", folder)
        for _ in range(4):
            data = world.data(_FILE_BYTES)
            world.manage("write", path, data=data)
            written[admin.stat(path).version] = data.content
        require(kept_count() == 3, f"a rule keeps {kept_count()} of 3 versions")
        if limit[0] == "--versions":
            require(world.fs("keep", folder, *limit, user="admin").status, "a script removes versions without --yes")
            require(kept_count() == 3, "a refused rule has removed versions")
        world.manage("keep", folder, *limit, "--yes")
        eventually(lambda: kept_count() == wanted_count, f"the rule doesn't keep {wanted_count} versions")
        for version in [*written][-1 - wanted_count :]:
            require(
                admin.read(path, version=version).content == written[version],
                "a kept version has other content",
            )
        if limit != ("--off",):
            world.manage("keep", folder, "--off")
        world.manage("purge", "-r", folder)
        require(not kept_count(), "versions outlast a purge")


@step("revert", damage=("delete", "append", "mv"))
def recover_within_quota(world, damage):
    """Content that a revert brings back counts once."""
    admin = world.admin(world.here)
    with separate_folder(world) as folder:
        path = f"{folder}file"

        def is_accepted(size):
            return not world.via("client", "write", f"{folder}{size}", data=world.data(size)).status

        world.manage("keep", folder)
        world.manage("quota", folder, "--bytes", 100_000)
        world.manage("write", path, data=world.data(_FILE_BYTES))
        version = admin.stat(path).version
        world.manage(damage, path, *{"delete": (), "append": ("junk",), "mv": (f"{path}.locked",)}[damage])
        world.manage("revert", "-r", folder, "--at", version)
        require(is_accepted(1000), "a quota counts reverted content twice")
        world.manage("keep", folder, "--off")
        world.manage("purge", "-r", folder)
        require(not is_accepted(_FILE_BYTES), "reverted content is free after a purge")
        world.manage("quota", folder, "--none")
