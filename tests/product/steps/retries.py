"""Requests with an ``Idempotency-Key``, which several users send, repeat and misuse through every server."""

import json
from typing import NamedTuple
from urllib.parse import quote

from tests.product.model import DAY_SECONDS, NAMES, File, Intent, require
from tests.product.steps import step
from tests.product.steps.access import replace_secret, work_as_anna
from tests.product.steps.counters import set_counter
from tests.product.world import Data, Result, assume

_USERS = ("admin", "anna")
_NO_BODY = Data(b"", "true")
_COUNTER = File(b"41\n")
_REQUESTS = (
    "write",
    "large write",
    "append",
    "incr",
    "touch",
    "delete",
    "move",
    "copy",
    "transaction",
    "create",
    "create step",
)
_SIMULTANEOUS_KEYS = 4


class Keyed(NamedTuple):
    key: str
    method: str
    target: str
    headers: dict[str, str]
    body: Data = _NO_BODY


class Answer(NamedTuple):
    status: int
    etag: str | None
    body: str


def send_keyed(world, request, user="admin", place=0):
    """Send a request through the server at this place among the running ones."""
    headers = json.dumps({"Idempotency-Key": request.key, **request.headers})
    result = world.via("http", "exchange", place, request.method, request.target, headers, data=request.body, user=user)
    require(not result.status, "a request with a key gets no response")
    return Answer(*json.loads(result.output))


def keyed_write(world, path, size=9):
    return Keyed(f"{world.top}{world.number()}", "PUT", f"/files/{quote(path)}", {}, world.data(size))


def check_repetition(world, request, first, user="admin", place=0):
    """Check that a request gets its first answer again, and changes nothing."""
    version = _version(world)
    answer = send_keyed(world, request, user, place)
    require(answer == first, f"{user} gets {answer} for a repetition, but got {first} at first")
    require(_version(world) == version, f"a repetition by {user} has changed files")


def _version(world):
    admin = world.admin(world.here)
    admin.exists(world.top)  # A status alone may lag behind the leader.
    return admin.status()["version"]


def _places(world):
    return range(sum(machine.serves for machine in world.here.machines))


def _let_anna(world, level, folder=""):
    with world.using(world.here):
        work_as_anna(world, level, folder)


def _assume_free_access(world):
    model = world.model
    assume(world.user == "admin" and not world.unchecked and not model.may_refuse_content)
    assume("anyone" not in model.permissions)


def _request_for(world, how, name, target):
    """Return a request for a file that holds `_COUNTER`, and what it does."""
    write = keyed_write(world, world.top + name, 140_000 if how == "large write" else 9)
    plain = write._replace(body=_NO_BODY)
    appended = Intent({name: File(_COUNTER.content + write.body.content)})
    destination = {"Destination": f"/files/{quote(world.top + target)}"}
    match how:
        case "append":
            return write._replace(method="POST", target=f"{write.target}?append"), appended
        case "incr":
            return plain._replace(method="POST", target=f"{write.target}?incr=1"), Intent({name: File(b"42")})
        case "touch":
            touched = _COUNTER._replace(expires=True)
            return plain._replace(method="PATCH", headers={"Expires-In": str(DAY_SECONDS)}), Intent({name: touched})
        case "delete":
            return plain._replace(method="DELETE"), Intent({name: None})
        case "move":
            return plain._replace(method="MOVE", headers=destination), Intent({name: None, target: _COUNTER})
        case "copy":
            return plain._replace(method="COPY", headers=destination), Intent({target: _COUNTER})
        case "transaction":
            steps = [{"do": "append", "path": world.top + name, "text": write.body.content.decode()}]
            return _transaction(write.key, steps), appended
        case "create step":
            steps = [{"do": "create", "path": world.top + each, "text": "new"} for each in (target, name)]
            return _transaction(write.key, steps), Intent(obstacle=f"{name} exists")
        case "create":
            return write._replace(headers={"If-None-Match": "*"}), Intent(obstacle=f"{name} exists")
    return write, Intent({name: File(write.body.content)})


def _transaction(key, steps):
    text = json.dumps({"steps": steps})
    return Keyed(key, "POST", "/transaction", {}, Data(text.encode(), f"echo -n '{text}'"))


def _delete(world, *names):
    for name in world.model.tree.files.keys() & names:
        world.free_name(name)


def _outcome(answer):
    return Result(0 if answer.status < 300 else 2)


@step(weight=3, how=_REQUESTS, name=NAMES)
def repeat_with_key(world, how, name):
    """Two users send one request with one key. It runs once for each, and each keeps getting their own answer."""
    _assume_free_access(world)
    _let_anna(world, "write")
    target = NAMES[NAMES.index(name) - 1]
    world.break_lock(name)
    request, intent = _request_for(world, how, name, target)
    answers = {}
    for user in _USERS:
        _delete(world, target)
        set_counter(world, name, 41)
        answers[user] = send_keyed(world, request, user)
        world.expect(_outcome(answers[user]), intent)
    _delete(world, name)  # Now each request would have another outcome.
    for place in _places(world):
        for user in _USERS:
            check_repetition(world, request, answers[user], user, place)
    set_counter(world, name, 41)
    check_repetition(world, request, answers["anna"], "anna")
    world.expect(Result(0), Intent())


@step(how=("body", "end of a large body", "path", "method", "query", "condition", "expiry", "destination"), name=NAMES)
def reuse_key(world, how, name):
    """A key refuses another request of its user, still answers the first one, and doesn't bind other users."""
    _assume_free_access(world)
    _let_anna(world, "write")
    target = NAMES[NAMES.index(name) - 1]
    kinds = {"end of a large body": "large write", "query": "incr", "destination": "copy", "method": "copy"}
    world.break_lock(name)
    request, intent = _request_for(world, kinds.get(how, "write"), name, target)
    _delete(world, target)
    set_counter(world, name, 41)
    first = send_keyed(world, request)
    world.expect(_outcome(first), intent)
    body = Data(request.body.content[:-1] + b"!", f"{{ {request.body.command} | head -c -1; printf !; }}")
    other_place = f"/files/{quote(world.top + NAMES[NAMES.index(name) - 2])}"
    differences = {
        "path": {"target": other_place},
        "method": {"method": "MOVE"},
        "query": {"target": f"{request.target}0"},
        "condition": {"headers": {"If-Match": "*"}},
        "expiry": {"headers": {"Expires-In": str(DAY_SECONDS)}},
        "destination": {"headers": {"Destination": other_place}},
    }
    other = request._replace(**differences.get(how, {"body": body}))
    answer = send_keyed(world, other)
    require(answer.status == 422, f"a key that was used with another {how} gets {answer}")
    check_repetition(world, request, first)
    world.expect(Result(0), Intent())
    version = _version(world)
    answer = send_keyed(world, other, "anna")
    require(answer.status < 300 and _version(world) > version, f"the admin's key gives anna {answer}")
    world.adopt(world.here)


@step(name=NAMES)
def repeat_with_other_rights(world, name):
    """A key belongs to a user, not to a token. A denial doesn't use it up."""
    _assume_free_access(world)
    _delete(world, name)
    request = keyed_write(world, world.top + name)
    _let_anna(world, "read")
    denial = send_keyed(world, request, "anna")
    require(denial.status == 403, f"a reader's write gets {denial}")
    _let_anna(world, "write")
    first = send_keyed(world, request, "anna")
    world.expect(_outcome(first), Intent({name: File(request.body.content)}))
    replace_secret(world, "token")
    check_repetition(world, request, first, "anna")
    anonymous = send_keyed(world, request, "anyone")
    require(anonymous.status in {401, 403}, f"with anna's key, an unauthenticated client gets {anonymous}")


@step(method=("PUT", "POST"), name=NAMES)
def race_with_keys(world, method, name):
    """Copies that arrive at once may share a batch. Each pair of a user and a key still changes the file once."""
    _assume_free_access(world)
    _let_anna(world, "write")
    _delete(world, name)
    target = f"/files/{quote(world.top + name)}" + "?append" * (method == "POST")
    keys = [f"{world.top}{world.number()}" for _ in range(_SIMULTANEOUS_KEYS)]
    version = _version(world)
    result = world.via("http", "race", method, target, ",".join(_USERS), *keys)
    require(not result.status, "simultaneous requests with keys get no response")
    answers = {(user, key, Answer(*answer)) for user, key, answer in json.loads(result.output)}
    count = len(_USERS) * len(keys)
    require(len(answers) == count, f"copies of one request get different answers: {sorted(answers)}")
    tags = {answer.etag for _, _, answer in answers if answer.status < 300}
    require(len(tags) == count, f"different requests fail, or share an answer: {sorted(answers)}")
    require(_version(world) == version + count, f"{count} requests have made {_version(world) - version} changes")
    in_order = sorted(answers, key=lambda each: int(each[2].etag.strip('"')))
    bodies = [f"{user}:{key};".encode() for user, key, _ in in_order]
    world.expect(result, Intent({name: File(b"".join(bodies) if method == "POST" else bodies[-1])}))
