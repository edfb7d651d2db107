"""Who can weaken which protection of a version, and what removing a delete marker brings back."""

import json
from contextlib import contextmanager

from tests.product import audit
from tests.product.model import NAMES, Intent, require
from tests.product.protection import can_delete
from tests.product.steps import step
from tests.product.steps.access import work_as_anna
from tests.product.steps.files import write
from tests.product.steps.protection import configure_object_lock, newest_version
from tests.product.steps.s3 import answer, ask, id_at
from tests.product.world import Result, assume

_EARLIER, _UNTIL, _LATER = (f"{year}-01-01T00:00:00Z" for year in (2130, 2140, 2150))
_PROTECTIONS = ("header", "request", "copy", "default", "with a hold")
_REMEDIES = ("delete", "delete among many", "remove retention", "shorten")


class _Target:
    """The current version of a file, as S3 addresses it."""

    def __init__(self, world, name):
        self._world, self.name = world, name
        version_id = answer(world, "head_object", Key=name)["VersionId"]
        self._address = {"Key": name, "VersionId": id_at(world, name, 0, version_id)}

    def accepts(self, user, operation, **arguments):
        result = ask(self._world, operation, user, **self._address, **arguments)
        require(not result.status or "AccessDenied" in result.errors, f"{operation} fails for the wrong reason")
        return not result.status

    def accepts_retention(self, user, mode, until, **bypass):
        return self.accepts(user, "put_object_retention", Retention={"Mode": mode, "RetainUntilDate": until}, **bypass)

    def accepts_hold(self, user, status):
        return self.accepts(user, "put_object_legal_hold", LegalHold={"Status": status})

    def yields_to(self, user, remedy, *, bypasses):
        """Try to weaken a retention in governance mode, and return whether that is accepted."""
        bypass = {"BypassGovernanceRetention": True} if bypasses else {}
        match remedy:
            case "delete":
                return self.accepts(user, "delete_object", **bypass)
            case "delete among many":
                result = ask(self._world, "delete_objects", user, Delete={"Objects": [self._address]}, **bypass)
                return not result.status and not json.loads(result.output).get("Errors")
            case "remove retention":
                return self.accepts(user, "put_object_retention", Retention={}, **bypass)
        return self.accepts_retention(user, "GOVERNANCE", _EARLIER, **bypass)

    def retention(self):
        shown = answer(self._world, "get_object_retention", **self._address)["Retention"]
        return shown["Mode"], shown["RetainUntilDate"][:4]


def _assume_object_lock(world):
    model = world.model
    assume(model.protection.has_object_lock and world.user == "admin" and not world.unchecked)
    assume(not model.may_refuse_content)


def _write_governed(world, name, how):
    """Write a version with a retention in governance mode until `_UNTIL`."""
    protection = world.model.protection
    headers = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": _UNTIL}
    body = f"x{world.number()}"
    if how == "request":
        configure_object_lock(world, None)
    elif how == "default":
        configure_object_lock(world, "GOVERNANCE")
    if how == "copy":
        answer(world, "copy_object", Key=name, CopySource=world.top + name, MetadataDirective="REPLACE", **headers)
    elif how in {"request", "default"}:
        answer(world, "put_object", Key=name, Body=body)
        configure_object_lock(world, "COMPLIANCE" if protection.default_since else None)
    else:
        hold = {"ObjectLockLegalHoldStatus": "ON"} if how == "with a hold" else {}
        answer(world, "put_object", Key=name, Body=body, **headers, **hold)
    world.adopt(world.here)
    target = _Target(world, name)
    if how == "default":
        require(target.retention()[0] == "GOVERNANCE", "a version lacks the default retention")
    if how in {"request", "default"}:
        require(target.accepts_retention("anna", "GOVERNANCE", _UNTIL), "a writer can't set or extend a retention")
    return target


def _prepare(world, name):
    """Let anna write, and give the file a version that a deletion of the next one uncovers."""
    _assume_object_lock(world)
    with world.using(world.here):
        work_as_anna(world, "write", "")
    world.break_lock(name)
    write(world, "client", name, 9)
    world.model.known_since = None


@contextmanager
def _audited(world, event):
    before = audit.changes(world.here)
    yield
    audit.check_recorded(world.here, event, before)


@step(weight=2, name=NAMES, how=_PROTECTIONS, action=_REMEDIES)
def bypass_governance(world, name, how, action):
    """Only an admin's explicit request bypasses governance mode, and nothing bypasses a hold or a locked rule."""
    _prepare(world, name)
    previous = world.model.tree.files[name]
    target = _write_governed(world, name, how)
    for user, bypasses in (("anna", False), ("anna", True), ("admin", False)):
        attempt = f"{user} can {action} {'with' if bypasses else 'without'} a bypass"
        require(not target.yields_to(user, action, bypasses=bypasses), f"in governance mode, {attempt}")
    require(not target.accepts_retention("admin", "COMPLIANCE", _EARLIER), "a change of mode shortens a retention")
    require(target.retention() == ("GOVERNANCE", _UNTIL[:4]), "a refused request has changed a retention")
    if how == "with a hold":
        require(not target.yields_to("admin", "delete", bypasses=True), "a bypass deletes a version with a legal hold")
        require(not target.accepts_hold("anna", "OFF"), "a writer can release a legal hold")
        with _audited(world, "legal hold released"):
            require(target.accepts_hold("admin", "OFF"), "an admin can't release a legal hold")
        require(not target.yields_to("admin", "delete", bypasses=False), "releasing a hold ends a retention")
    if name.startswith(tuple(world.model.protection.folders)):
        require(not target.yields_to("admin", "delete", bypasses=True), "a bypass gets past a locked rule")
        return
    with _audited(world, "governance bypassed"):
        require(target.yields_to("admin", action, bypasses=True), f"an admin can't {action} with a bypass")
    if action == "shorten":
        require(target.retention() == ("GOVERNANCE", _EARLIER[:4]), "the retention isn't shortened")
        require(target.yields_to("admin", "delete", bypasses=True), "an admin can't delete with a bypass")
    elif action == "remove retention":
        require(target.yields_to("admin", "delete", bypasses=False), "a version stays protected without a retention")
    found = world.adopt(world.here).files.get(name)
    require(found == previous, f"deleting the newest version has uncovered {found}, not {previous}")


@step(name=NAMES)
def switch_to_compliance(world, name):
    """A retention in compliance mode can be extended, but no bypass weakens it, and neither does a hold."""
    _prepare(world, name)
    target = _write_governed(world, name, "header")
    bypass = {"BypassGovernanceRetention": True}
    require(target.accepts_retention("admin", "COMPLIANCE", _UNTIL, **bypass), "an admin can't change the mode")
    require(target.accepts_retention("anna", "COMPLIANCE", _LATER), "a writer can't extend a retention")
    require(target.accepts_hold("anna", "ON") and target.accepts_hold("admin", "OFF"), "a legal hold is refused")
    for mode, until in (("GOVERNANCE", _LATER), ("COMPLIANCE", _UNTIL)):
        is_weakened = target.accepts_retention("admin", mode, until, **bypass)
        require(not is_weakened, f"compliance mode can be weakened to {mode} until {until}")
    for remedy in _REMEDIES:
        require(not target.yields_to("admin", remedy, bypasses=True), f"in compliance mode, an admin can {remedy}")
    require(target.retention() == ("COMPLIANCE", _LATER[:4]), "a refused request has changed a retention")
    world.model.protection.chosen.add((name, newest_version(world, name).id))


@step(weight=2, name=NAMES, how=("latest", "earlier"), way=("s3", "client"))
def remove_delete_marker(world, name, how, way):
    """A marker isn't protected, but the version below it stays so, also once it is current again."""
    model, path = world.model, world.top + name
    assume(model.protection.is_used and world.user == "admin" and not world.unchecked and not model.may_refuse_content)
    is_ruled = name.startswith(tuple(model.protection.folders))
    assume("" in model.protection.folders or model.protection.has_object_lock)  # Only then has the bucket versioning.
    world.break_lock(name)
    write(world, "client", name, 9)
    hidden = model.tree.files[name]
    if not is_ruled and not model.protection.default_since:
        require(_Target(world, name).accepts_retention("admin", "COMPLIANCE", _UNTIL), "a retention is refused")
        model.protection.chosen.add((name, newest_version(world, name).id))
    world.check_rest(reads_content=False)
    world.expect(world.via(way, "delete", path), Intent({name: None}))
    without_file = model.instants[-1]
    markers = answer(world, "list_object_versions", Prefix=name)["DeleteMarkers"]
    (marker_id,) = (each["VersionId"] for each in markers if each["Key"] == name and each["IsLatest"])
    if how == "earlier":
        write(world, "client", name, 9)

    marker = {"Key": name, "VersionId": id_at(world, name, int(how == "earlier"), marker_id)}
    with world.using(world.here):
        work_as_anna(world, "write", "")
    require(ask(world, "delete_object", "anna", **marker).status, "a writer can remove a delete marker")
    answer(world, "delete_object", **marker)
    world.expect(Result(0), Intent({name: hidden} if how == "latest" else {}))
    markers = answer(world, "list_object_versions", Prefix=name).get("DeleteMarkers", ())
    require(marker_id not in {each["VersionId"] for each in markers}, "the marker is still listed")
    if how == "latest":
        require(
            not can_delete(world, newest_version(world, name)), "removing a marker has ended the protection below it"
        )
    if is_ruled:
        past = world.fs("ls", "-R", "--json", "--at", world.version_of(without_file), world.top)
        require(not past.status, "under a locked rule, removing a marker hides the past")
        paths = {json.loads(line)["path"] for line in past.output.splitlines()}
        require(path not in paths, "under a locked rule, removing a marker rewrites the past")
    else:
        model.known_since = None
    world.check_rest(reads_content=True)
    write(world, "client", name, 9)
