"""Folders and the past through HTTP and the Python clients, and what the web page asks."""

import io
import json
from urllib.parse import quote
from zipfile import ZipFile

from tests.product.model import FOLDERS, NAMES, SUBFOLDERS, File, Intent, have_clash, may_split_database, require
from tests.product.steps import step
from tests.product.steps.files import EMPTY, check_read
from tests.product.steps.past import AGES, check_earlier_read, check_revert, file_revert
from tests.product.ways import as_argument, ways_to
from tests.product.world import Computed, assume


def _request(world, method, target):
    return world.via("http", "request", method, target)


def _get(world, route, folder):
    """Return the answer for a folder that the user may read."""
    assume(world.model.may(world.user, "read", folder) and world.model.tree.has_folder(folder))
    result = _request(world, "GET", f"{route}prefix={world.top}{folder}")
    require(not result.status, f"{route} has failed")
    return result.output


@step(way=ways_to("delete_all"), folder=SUBFOLDERS)
def delete_all(world, way, folder):
    files = world.model.tree.under(folder)
    world.expect(world.via(way, "delete_all", world.top + folder), Intent(dict.fromkeys(files), may_fail=not files))


@step(way=ways_to("rename_all"), folder=SUBFOLDERS, target=SUBFOLDERS)
def rename_all(world, way, folder, target):
    files = world.model.tree.under(folder)
    assume(files and not folder.startswith(target) and not target.startswith(folder))
    changes = dict.fromkeys(files)
    for name, file in files.items():
        new_name = target + name.removeprefix(folder)
        changes[new_name] = world.derived(file)
    intent = Intent(changes, may_fail=may_split_database(world.model.tree))
    result = world.via(way, "rename_all", world.top + folder, world.top + target)
    if "out of the protection" in result.errors:
        require(world.model.protection.is_used, "a loss of protection is announced, although nothing is protected")
        result = world.via(way, "rename_all", world.top + folder, world.top + target, "allow_loss")
    world.expect(result, intent)


@step(opens=True)
def keep_through_http(world):
    assume(world.user == "admin" and not world.model.lacks_room and not world.admin(world.here).rules(world.top))
    require(not _request(world, "PUT", f"/rules?prefix={world.top}").status, "the rule is refused")
    world.model.known_since = world.observe(world.here).version
    rules = [(each["prefix"], each["state"]) for each in json.loads(_get(world, "/rules?", ""))["rules"]]
    require(rules == [(world.top, "keeping")], f"the rules are {rules}")


@step(way=ways_to("read_at"), name=NAMES, age=AGES)
def read_at(world, way, name, age):
    check_earlier_read(world, name, age, lambda version: world.via(way, "read_at", world.top + name, version))


@step(weight=2, way=("http", "client", "async"), folder=FOLDERS, age=AGES)
def revert_all(world, way, folder, age):
    check_revert(world, folder, age, "", lambda version: world.via(way, "revert_all", world.top + folder, version))


@step(name=NAMES)
def revert_through_http(world, name):
    """Bring back the oldest version that is listed."""
    assume(world.user == "admin")
    path, instants = quote(world.top + name), world.model.instants
    listed = json.loads(_request(world, "GET", f"/versions/{path}").output)["versions"]
    versions = [each["version"] for each in listed if not each.get("deleted")]
    assume(world.model.known_since is not None and len(versions) > 1)
    old = next((it.tree.files.get(name) for it in instants if it.version >= versions[-1]), None)
    assume(old and old.content == world.admin(world.here).read(world.top + name, version=versions[-1]).content)
    lookup = f"$(fs {world.here.name} admin versions '{as_argument(world.top + name)}' | tail -1 | awk '{{print $1}}')"
    target = Computed(f"/revert/{path}?version={versions[-1]}", f"/revert/{path}?version={lookup}")
    may_expire = old.expires or bool(world.model.expiries)  # A version comes back with the TTL that it ended with.
    new = File(old.content, may_expire, old.has_lock_mark)
    may_fail = have_clash(world.model.tree.names(), near=name)
    world.expect(_request(world, "POST", target), file_revert(world.model, name, new, may_fail))


@step(folder=FOLDERS)
def download_archive(world, folder):
    with ZipFile(io.BytesIO(_get(world, "/files?format=zip&", folder))) as archive:
        found = {folder + name: archive.read(name) for name in archive.namelist() if not name.endswith("/")}
    wanted = {name: file.content for name, file in world.model.tree.data_under(folder).items()}
    require(found == wanted, f"the archive has {[*found]}, and the folder {[*wanted]}, or their content differs")


@step(folder=FOLDERS)
def browse(world, folder):
    """Ask what the web page asks for a folder."""
    tree = world.model.tree
    page = json.loads(_get(world, "/files?delimiter=/&", folder))
    below = {name.removeprefix(folder) for name in tree.names() if name.startswith(folder)} - {""}
    wanted = {world.top + folder + "".join(name.partition("/")[:2]) for name in below}
    found = {*page["folders"], *(each["path"] for each in page["files"])} - {world.top + folder}
    require(found == wanted, f"the page has {found}, not {wanted}")
    for path, size_bytes in json.loads(_get(world, "/sizes?", folder))["sizes"].items():
        files = tree.under(path.removeprefix(world.top))
        require(size_bytes == sum(len(each.content) for each in files.values()), f"{path} hasn't {size_bytes} bytes")
    deleted = {each["path"].removeprefix(world.top) for each in json.loads(_get(world, "/deleted?", folder))["files"]}
    require(not deleted & tree.files.keys(), f"some of {deleted} exist")
    if world.user == "admin":
        _check_bucket(world)


def _check_bucket(world):
    """Ask what the web page asks about the example's bucket, which exists."""
    buckets = json.loads(_request(world, "GET", "/buckets").output)["buckets"]
    require(world.top in buckets, f"the buckets are {buckets}")
    usage = json.loads(_request(world, "GET", f"/buckets/{world.top[:-1]}?usage").output)
    files = world.model.tree.files
    wanted = len(files), sum(len(each.content) for each in files.values())
    require((usage["files"], usage["bytes"]) == wanted, f"the bucket's usage is {usage}, not {wanted}")


@step(weight=0.5, route=("/admin", "/metrics", "/cluster", "/status", "/rights"))
def ask_about_cluster(world, route):
    """Only admins see the users, and nobody sees the names of files that they can't read."""
    result = _request(world, "GET", route)
    require(bool(result.status) == (route == "/admin" and world.user != "admin"), f"{route} ignores the permissions")
    for name in world.model.tree.files.keys() - world.visible.files.keys():
        require(f'"{world.top}{name}"'.encode() not in result.output, f"{route} names {name}")


@step(name=NAMES)
def use_address_bar(world, name):
    key, value, old = quote(world.top + name), f"x{world.number()}", world.model.tree.files.get(name, EMPTY)
    new = File(value.encode(), is_private=old.is_private)
    world.expect(_request(world, "GET", f"/set?key={key}&val={value}"), Intent({name: new}, needs_folder=False))
    check_read(_request(world, "GET", f"/get?key={key}"), world.visible.files.get(name))
