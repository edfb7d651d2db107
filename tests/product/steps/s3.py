"""What only S3 has: tags, version ids, lifecycle rules, public objects, settings, forms and multipart uploads."""

import json
import shlex

from tests.product.clusters import eventually
from tests.product.model import FOLDERS, NAMES, SIZES, File, Intent, require
from tests.product.steps import step
from tests.product.steps.files import EMPTY, check_read, check_way
from tests.product.world import Computed, Result, assume

_SETTINGS = {
    "bucket_tagging": ("Tagging", {"TagSet": [{"Key": "team", "Value": "web"}]}),
    "bucket_cors": ("CORSConfiguration", {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}),
    "bucket_ownership_controls": ("OwnershipControls", {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}),
    "public_access_block": ("PublicAccessBlockConfiguration", {"BlockPublicAcls": True}),
}
"""The name of each setting's argument, and a value."""


def ask(world, operation, user="", **arguments):
    check_way(world, "s3")
    text = json.dumps({"Bucket": world.top[:-1], **arguments})
    shown = shlex.quote(text)
    for each in arguments.values():
        if isinstance(each, Computed):
            shown = shown.replace(f'"{each}"', f"\"'{each.expression}'\"")
    return world.via("s3", "request", operation, Computed(text, shown), user=user)


def answer(world, operation, **arguments):
    """Ask as the admin, and return the answer."""
    result = ask(world, operation, "admin", **arguments)
    require(not result.status, f"{operation} has failed")
    return json.loads(result.output)


def _configure(world, operation, **arguments):
    """Change a setting of the bucket. That needs an admin of the bucket, so skip the rest of the step for others."""
    assume(not world.model.lacks_room)
    is_admin = world.model.may(world.user, "admin", "")
    require(is_admin != bool(ask(world, operation, **arguments).status), f"{operation} ignores the permissions")
    assume(is_admin)


@step(weight=3, how=("multipart", "form", "link", "temporary", "aborted"), name=NAMES, size=SIZES)
def upload(world, how, name, size):
    check_way(world, "s3")
    data, old = world.data(size), world.model.tree.files.get(name, EMPTY)
    result = world.via("s3", "upload", world.top + name, how, data=data)
    if how == "aborted":
        world.expect(result, Intent(may_fail=not world.model.may(world.user, "write", name)))
    else:
        world.expect(result, Intent({name: File(data.content, is_private=old.is_private)}, needs_folder=False))
    require(not answer(world, "list_multipart_uploads").get("Uploads"), "an upload is left")


@step(weight=3, opens=True, name=NAMES, colour=("red", "blue", ""))
def tag(world, name, colour):
    assume(name in world.model.tree.files)
    tags = [{"Key": "colour", "Value": colour}] if colour else []
    if tags:
        result = ask(world, "put_object_tagging", Key=name, Tagging={"TagSet": tags})
    else:
        result = ask(world, "delete_object_tagging", Key=name)
    old, text = world.model.tree.files[name], colour and f"colour={colour}"
    new = old if text == old.tags else world.derived(old)._replace(tags=text)
    world.expect(result, Intent({name: new}, needs_folder=False))
    require(result.status or answer(world, "get_object_tagging", Key=name)["TagSet"] == tags, "other tags are shown")


@step(weight=0.5, name=NAMES, target=NAMES)
def delete_objects(world, name, target):
    result = ask(world, "delete_objects", Delete={"Objects": [{"Key": name}, {"Key": target}]})
    refused = () if result.status else {each["Key"] for each in json.loads(result.output).get("Errors", ())}
    may_refuse = world.model.may_refuse_content or world.user != "admin"
    require(may_refuse or all(map(world.model.tree.has_lock, refused)), f"{refused} weren't deleted")
    world.expect(result, Intent(dict.fromkeys({name, target}.difference(refused))))


@step(opens=True, status=("Enabled", "Enabled", "Suspended"))
def set_versioning(world, status):
    protection = world.model.protection
    if status == "Suspended" and (protection.has_object_lock or "" in protection.folders):
        result = ask(world, "put_bucket_versioning", VersioningConfiguration={"Status": status})
        require(result.status, "versioning can be suspended in spite of a lock")
        return
    is_first_rule = not world.admin(world.here).rules(world.top)
    _configure(world, "put_bucket_versioning", VersioningConfiguration={"Status": status})
    require(answer(world, "get_bucket_versioning").get("Status") == status, "another status is shown")
    if status == "Suspended":
        world.model.known_since = None
    elif is_first_rule:
        world.model.known_since = world.observe(world.here).version


def id_at(world, name, place, version_id):
    return Computed(version_id, f"$(via s3 {world.here.name} admin version_id '{world.top}{name}' {place})")


def _versions(world, name):
    """Return the id and the content of each version, newest first. A delete marker has no content."""
    versions, start = [], {}
    while True:
        page = answer(world, "list_object_versions", Prefix=name, MaxKeys=1, **start)  # Pages of one show the order.
        for each in page.get("DeleteMarkers", ()):
            versions += [(each["VersionId"], None)] * (each["Key"] == name)
        for each in page.get("Versions", ()):
            if each["Key"] == name:
                version_id = id_at(world, name, len(versions), each["VersionId"])
                result = ask(world, "get_object", "admin", Key=name, VersionId=version_id)
                require(not result.status, f"a listed version of {name} can't be read")
                versions.append((each["VersionId"], result.output))
        if not page["IsTruncated"] or page["NextKeyMarker"] != name:
            return versions
        marker = id_at(world, name, len(versions) - 1, page["NextVersionIdMarker"])
        start = {"KeyMarker": name, "VersionIdMarker": marker}


@step(weight=2, name=NAMES, place=(0, 0, 1))
def delete_version(world, name, place):
    """Versioning lists every version but locks. If the newest one is deleted, its predecessor takes its place."""
    model = world.model
    assume(model.known_since is not None and not model.lacks_room)
    versions = _versions(world, name)
    known = [it.tree.files[name] for it in model.instants if name in it.tree.files and model.knows(it)]
    kept = {file.content for file in known if not file.is_lock}
    require(kept <= {content for _, content in versions}, f"versions of {name} are missing")
    assume(place < len(versions))
    version_id, _ = versions.pop(place)
    target = {"Key": name, "VersionId": id_at(world, name, place, version_id)}
    if place == 0 and model.tree.has_lock(name):
        world.expect(ask(world, "delete_object", **target), Intent(obstacle=f"{name} is a held lock"))
        return
    if not model.protection.is_used:
        _configure(world, "delete_object", **target)
    elif ask(world, "delete_object", **target).status:
        return
    model.known_since = None
    remaining = _versions(world, name)
    if not place and name.startswith(tuple(model.protection.folders)) and len(remaining) > len(versions):
        del remaining[0]  # Under a locked rule, the predecessor comes back as a new version.
    require(remaining == versions, "the other versions have changed")
    found, wanted = world.observe(world.here).tree.files.get(name), versions[0][1] if versions else None
    require((found and found.content) == wanted, f"{name} is {found}, which isn't the newest version")
    world.expect(Result(0), Intent({} if place else {name: found}, may_exceed_quota=True))


@step(folder=FOLDERS, is_due=(True, False))
def expire_by_lifecycle(world, folder, is_due):
    assume(not world.model.may_refuse_content)
    expiration = {"Date": "2020-01-01T00:00:00Z"} if is_due else {"Days": 1}
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": folder}, "Expiration": expiration}
    _configure(world, "put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [rule]})
    (shown,) = answer(world, "get_bucket_lifecycle_configuration")["Rules"]
    require(shown["Filter"] == rule["Filter"], f"the rule is shown as {shown}")
    covered = world.model.tree.data_under(folder)
    due = covered if is_due else {}
    for file in () if is_due else world.admin(world.here).dir(world.top, recursive=True):
        name = file.path.removeprefix(world.top)
        if name in world.model.tree.files and not name.endswith("/"):
            is_announced = file.lifecycle_deletes_at is not None
            require(
                is_announced == (name in covered),
                f"a rule for '{folder}' deletes {name} at {file.lifecycle_deletes_at}",
            )
    world.note("sleep", 3)
    eventually(lambda: not due.keys() & world.observe(world.here).tree.files, "files outlive their lifecycle")
    answer(world, "delete_bucket_lifecycle")
    world.expect(Result(0), Intent(dict.fromkeys(due)))


@step(folder=FOLDERS, name=NAMES, way=("s3", "http", "client", "memcached"))
def publish(world, folder, name, way):
    """A policy gives everybody what it says, in every protocol, and only while it lasts."""
    resource = f"arn:aws:s3:::{world.top}{folder}*"
    _check_policy(world, resource, world.model.tree.under(folder), name, way)
    for key in filter(None, (name, name[:-1])):  # A single key opens no longer one.
        opened = {each: file for each, file in world.model.tree.files.items() if each == key}
        _check_policy(world, f"arn:aws:s3:::{world.top}{key}", opened, name, way)


def _check_policy(world, resource, opened, name, way):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource}
    _configure(world, "put_bucket_policy", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    usual, method = world.model.seen_by("anyone"), "read_unsigned" if way == "s3" else "read"
    public = opened | usual.files
    check_read(world.via(way, method, world.top + name, user="anyone"), public.get(name))
    listed = world.via("http", "list", world.top, user="anyone")
    require(listed.status or listed.output == world.listing(usual.files), "a policy for reading allows listing")
    _check_hidden_from_neighbour(world)
    answer(world, "delete_bucket_policy")
    check_read(world.via(way, method, world.top + name, user="anyone"), usual.files.get(name))


def _check_hidden_from_neighbour(world):
    """A user with another folder in the bucket learns only of the public prefixes that include that folder."""
    if "anyone" in world.model.permissions:
        return  # All users inherit those permissions.
    users = world.admin(world.here).users
    folder = f"{world.top}neighbour/"
    token = users.add("neighbour", read=[folder])
    login = world.here.login()._replace(user="neighbour", token=token)
    try:
        with login.client() as neighbour:
            shown = [prefix.decode() for _, prefix in neighbour.users.public()]
    finally:
        users.remove("neighbour")
    require(all(map(folder.startswith, shown)), f"a policy reveals the names {shown}")


@step(name=NAMES, way=("s3", "http", "client"))
def configure_as_page(world, name, way):
    """The web page's requests need the same permissions as S3's, and have the same effect."""
    check_way(world, "s3")
    assume(not world.model.lacks_room)

    def send(method, query=""):
        return world.via("http", "request", method, f"/buckets/{world.top[:-1]}{query}")

    if world.model.tree.files:
        require(send("DELETE").status, "a bucket with files is deleted")
    is_admin = world.model.may(world.user, "admin", "")
    for query in ("?public=true", "?expiry_days=30"):
        require(is_admin != bool(send("PATCH", query).status), f"{query} ignores the permissions")
    assume(is_admin)
    method = "read_unsigned" if way == "s3" else "read"
    check_read(world.via(way, method, world.top + name, user="anyone"), world.model.tree.files.get(name))
    (rule,) = answer(world, "get_bucket_lifecycle_configuration")["Rules"]
    require(rule["Expiration"] == {"Days": 30}, f"the expiry is shown as {rule}")
    for query in ("?public=false", "?expiry_days=0"):
        require(not send("PATCH", query).status, f"{query} is refused")
    usual = world.model.seen_by("anyone")
    check_read(world.via(way, method, world.top + name, user="anyone"), usual.files.get(name))


@step(weight=0.5, setting=tuple(_SETTINGS))
def change_setting(world, setting):
    key, value = _SETTINGS[setting]
    _configure(world, f"put_{setting}", **{key: value})
    shown = answer(world, f"get_{setting}")
    require(value.items() <= shown.get(key, shown).items(), f"the setting is shown as {shown}")
    answer(world, f"delete_{setting}")


@step(name=NAMES)
def encrypt_in_place(world, name):
    """AES256 works whichever members are down or new, and a copy onto itself changes neither content nor deadline."""
    file = world.model.tree.files.get(name)
    assume(file)
    result = ask(world, "copy_object", Key=name, CopySource=world.top + name, ServerSideEncryption="AES256")
    edit = Intent({name: file}, needs_folder=False, may_fail=bool(world.model.quotas))
    world.expect(result, Intent(obstacle=f"{name} is a lock") if file.is_lock else edit)
    require(result.status or json.loads(result.output)["ServerSideEncryption"] == "AES256", "AES256 isn't reported")
