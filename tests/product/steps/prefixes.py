"""``shop/`` beside ``shopping/``: a command refuses ``shop``, and reaches both folders only with a star."""

from tests.product.model import require
from tests.product.steps import step
from tests.product.steps.bounds import separate_folder
from tests.product.world import Computed, assume


def _fill(world, shop, content):
    """Write a file in each folder, and return the last version."""
    admin = world.admin(world.here)
    admin.write(f"{shop}/a", content)
    return admin.write(f"{shop}ping/a", content)


def _contents(world, shop, cluster=None):
    return [file.content for file in world.admin(cluster or world.here).read_all(shop)]


def _require_refusal(result, shop):
    require(result.status == 2 and f"{shop}*" in result.errors, f"{shop} isn't refused with advice")


def _assume_ordinary(world):
    assume(world.user == "admin" and not world.model.may_refuse_content and not world.unchecked)


@step(action=("delete_all", "rename_all", "revert_all", "purge_all", "DELETE"), weight=0.3)
def change_namesakes(world, action):
    _assume_ordinary(world)
    with separate_folder(world) as folder:
        shop = f"{folder}shop"
        world.manage("keep", folder)
        version = _fill(world, shop, b"old")
        _fill(world, shop, b"new")
        way, method = ("http", "delete_all") if action == "DELETE" else ("client", action)
        arguments = {"rename_all": [f"{folder}store"], "revert_all": [version]}.get(action, [])
        _require_refusal(world.via(way, method, shop, *arguments), shop)
        require(_contents(world, shop) == [b"new"] * 2, "a refused call has changed files")
        require(not world.via(way, method, f"{shop}*", *arguments).status, "the star is refused")
        expected = {"revert_all": [b"old"] * 2, "purge_all": [b"new"] * 2}.get(action, [])
        require(_contents(world, shop) == expected, "the star doesn't cover both folders")
        if action == "purge_all":
            require(len(world.admin(world.here).versions(f"{shop}ping/a")) == 1, "the purge has left versions")
        world.manage("keep", folder, "--off")
        world.manage("purge", "-r", folder)


@step("keep", "quota", "users set", command=("keep", "quota", "users"), weight=0.3)
def configure_namesakes(world, command):
    _assume_ordinary(world)
    with separate_folder(world) as folder:
        shop = f"{folder}shop"
        setting, removal = {
            "keep": (("--days", 1), (f"{shop}*", "--off")),
            "quota": (("--files", 5), (f"{shop}*", "--none")),
            "users": (("set", "shopper", "--read"), ("remove", "shopper")),
        }[command]
        _require_refusal(world.fs(command, *setting, shop), shop)
        if command == "keep":
            _require_refusal(world.fs("keep", shop, "--unlock"), shop)
        world.manage(command, *setting, f"{shop}*")
        require(f'"{shop}"'.encode() in world.manage(command, "--json").output, "the star is stored")
        require(b"false" in world.manage(command, *setting, shop, "--json").output, "the stored prefix is a change")
        world.manage(command, *removal)


@step("restore", "copy", command=("restore", "copy"), weight=0.3)
def transfer_namesakes(world, command):
    _assume_ordinary(world)
    assume(command == "restore" or not world.there.model.may_refuse_content)
    with separate_folder(world) as folder:
        shop = f"{folder}shop"
        _fill(world, shop, b"old")
        if command == "restore":
            target = world.here
            backup = world.directory / f"backup-{world.number()}"
            world.cleanups.callback(backup.unlink, missing_ok=True)
            world.manage("backup", backup)
            _fill(world, shop, b"new")
            words = "restore", backup, "--overwrite", "--only"
        else:
            target = world.there
            login = target.login()
            servers = Computed(",".join(login.servers), f"$(servers {target.name})")
            words = "copy", "--to", servers, "--to-ca", login.authority, "--delete"
        before = _contents(world, shop, target)
        _require_refusal(world.fs(*words, shop), shop)
        require(_contents(world, shop, target) == before, "a refused command has changed files")
        world.manage(*words, f"{shop}*")
        require(_contents(world, shop, target) == [b"old"] * 2, "the star doesn't cover both folders")
        if command == "copy":
            world.manage("rm", "-r", folder, on=target)
