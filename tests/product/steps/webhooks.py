"""A webhook without a state file, which has to report every file while the other steps change the folder."""

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from fileserver.client import ClientError
from fileserver.webhooks.record import remove_record
from tests.product.clusters import eventually
from tests.product.model import File, Intent, require
from tests.product.steps import step
from tests.product.world import assume
from tests.support.processes import Process
from tests.support.webhooks import CREATED, Receiver, version_in


class Webhook(NamedTuple):
    receiver: Receiver
    servers: tuple[str, ...]
    process: Process
    output: Path


def _key(world):
    return "webhook", world.here.name, world.here.generation


def _command(world, receiver):
    return "notify", world.top, "--to", receiver.url, "--parallel", 4


def _start(world, receiver):
    with world.using(world.here):
        started = world.start_fs(*_command(world, receiver))
    world.notes[_key(world)] = Webhook(receiver, tuple(world.here.login().servers), *started)


def _listed(world, cluster):
    return [each for each in world.admin(cluster).status()["webhooks"] if each["prefix"] == world.top]


def _remove_records(world, cluster):
    """A later example's `health` would report them."""
    with suppress(ClientError):
        for each in [] if cluster.is_spoilt else _listed(world, cluster):
            remove_record(world.admin(cluster), world.top.encode(), each["id"])


def _webhook(world):
    """Return the present cluster's webhook, and start it if needed."""
    assume(not world.here.left_behind and world.here is not world.unchecked and not world.model.lacks_room)
    if _key(world) not in world.notes:
        receiver = world.cleanups.enter_context(Receiver())
        world.cleanups.callback(_remove_records, world, world.here)
        world.manage(*_command(world, receiver), "--set-position", 0)
        _start(world, receiver)
    webhook = world.notes[_key(world)]
    assume(world.here.login().servers[0] in webhook.servers)  # The webhook may have missed the new members.
    return webhook


@step("notify", opens=True)
def check_webhook(world):
    """Every file has arrived with its current version, and the record catches up."""
    webhook = _webhook(world)
    if webhook.process.poll() == 2:
        assume("--set-position" not in webhook.output.with_suffix(".err").read_text() or not world.here.is_spoilt)
    names = {name for name, file in world.model.tree.files.items() if not file.has_lock_mark}
    files = [each for each in world.admin(world.here).list(world.top) if each.path.removeprefix(world.top) in names]

    def has_everything():
        require(webhook.process.poll() is None, f"it has ended: {webhook.output.with_suffix('.err').read_text()}")
        accepted = [*webhook.receiver.accepted]
        created = {(each["Key"], version_in(each)) for each in accepted if each["EventName"] == CREATED}
        missing = [each.path for each in files if (each.path, each.version) not in created]
        require(not missing, f"{missing} never arrived")
        return True

    eventually(has_everything, "the webhook misses files")
    newest = max((each.version for each in files), default=0)
    eventually(lambda: any(it["version"] >= newest for it in _listed(world, world.here)), "the position isn't recorded")


@step("notify", signal_name=("KILL", "TERM"))
def replace_webhooks_machine(world, signal_name):
    """The command ends while its receiver refuses a file, and another file arrives before the next command starts."""
    assume(world.user == "admin" and not world.model.may_refuse_content)
    check_webhook(world)
    webhook = _webhook(world)
    refused = f"hook{world.number()}"
    webhook.receiver.status_for = lambda event, _: 503 if event["Key"] == world.top + refused else 200
    _write(world, refused)
    passing = _write(world, f"hook{world.number()}")
    eventually(lambda: any(it["Key"] == passing for it in [*webhook.receiver.accepted]), "a refusal delays other files")
    world.end_program(webhook.process, webhook.output, signal_name)
    _write(world, f"hook{world.number()}")
    webhook.receiver.answer(200)
    _start(world, webhook.receiver)
    check_webhook(world)


def _write(world, name):
    data = world.data(9)
    world.expect(world.via("client", "write", world.top + name, data=data), Intent({name: File(data.content)}))
    return world.top + name
