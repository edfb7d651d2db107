"""``bin/fs members``: show and change the servers that belong to the cluster."""

from __future__ import annotations

import math
import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import Final, TypeAlias

import click

from fileserver.cli.common import advise, fail, warn
from fileserver.cli.fs_commands import first_run
from fileserver.cli.fs_commands.admin.delegation import valid_everywhere
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.units import WholeDuration
from fileserver.client import BadRequestError, Client, DeniedError, NotAppliedError, VersionError
from fileserver.client.access.members import MemberChange
from fileserver.client.operating.members import Members
from fileserver.client.session import expect, run
from fileserver.config import Address
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.registry import SERVICE_DIRECTORY
from fileserver.model.access.join_tokens import VALID_SECONDS, VALID_SECONDS_MAX
from fileserver.model.admin import LEADER, ChangeMembers, Invite
from fileserver.model.answers import Status
from fileserver.model.commands import Proposal, RestrictMembers, RetireStandby, RevokeInvitations
from fileserver.model.errors import Reason
from fileserver.model.health.status import MemberStatus, ServerStatus

NO_LEADER: Final = "no server leads: quintet-fs health says why"
POLL_SECONDS: Final = 0.1
_KEEPS_ACCESS: Final = (
    "keeps its files and S3 keys, and can pose as a server until the certificate authority is replaced; "
    'if you don\'t trust it, follow "After a machine was stolen" in docs/setup.md'
)
_LINK_SECONDS: Final = 2.0
"""How long a new server that runs may take to get a link to the others."""
_MIB: Final = 1 << 20

Servers: TypeAlias = dict[int, MemberStatus]
"""What the status says of each server, by id."""

_WORDS_KEY: Final = "members.words"


class _RecordingGroup(click.Group):
    """Records the words that follow the group's name, so that an error can quote the command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[_WORDS_KEY] = [*args]
        return super().parse_args(ctx, args)


@click.group(cls=_RecordingGroup, invoke_without_command=True)
@JSON
@click.pass_obj
def members(cluster: ClusterAccess, as_json: bool) -> None:
    """List, add, remove or replace the cluster's servers.

    The cluster keeps running during a change. Without a command, each line shows a server's id, its address, whether it
    votes ("joining" or "leaving" during a change), and whether the leader considers it alive.
    """
    if click.get_current_context().invoked_subcommand is not None:
        return
    with cluster.connected(signs_in=False) as client:
        status = _leaders_status(cluster, client)
        servers = servers_of(status)
        if as_json:
            for server in servers.values():
                print_json(**server.json)
            return
        for server_id, server in servers.items():
            runs = {True: "runs", False: "doesn't answer", None: "-"}[server.alive]
            print(f"{server_id:>3}  {server.client:<21}  {_vote(server):<8}  {runs}")
        print(NO_LEADER if status.leader is None else tolerance_of(servers))


def tolerance_of(servers: Servers) -> str:
    """Say how many failures the cluster survives, and how many of them have happened."""
    voters = [server_id for server_id, server in servers.items() if server.wanted]
    down = [server_id for server_id in voters if servers[server_id].alive is False]
    if not down:
        return _survives(voters)
    verb = "is" if len(down) == 1 else "are"
    return f"{_survives(voters)}, and {len(down)} {verb} down already"


def _leaders_status(cluster: ClusterAccess, client: Client) -> ServerStatus:
    """Return the status of the leader, or of any server if the leader doesn't answer."""
    status = ServerStatus.parse(client.status())
    if status.leader is None or status.leader == status.id:
        return status
    with Members(cluster.client_with(None), status) as others:
        return others.status_of(status.leader) or status


def servers_of(status: ServerStatus) -> Servers:
    """Return what a status says of each server. End the program if it is that of a server without a cluster."""
    if "members_index" not in status.json:
        fail("this server runs with --alone, and has no other members")
    return {server.id: server for server in status.servers}


def _vote(server: MemberStatus) -> str:
    if server.voter:
        return "votes" if server.wanted else "leaving"
    return "joining" if server.wanted else "no vote"


def _survives(voters: Sequence[int]) -> str:
    if len(voters) == 1:
        return f"with server {voters[0]} as its only voter, the cluster survives no failure"
    failures = (len(voters) - 1) // 2
    names = ", ".join(map(str, sorted(voters)))
    some = "the failure of 1 server" if failures == 1 else f"the failure of {failures} servers"
    return f"with votes of {names}, the cluster survives {some if failures else 'no failure'}"


PAIRS: Final = click.argument("pairs", nargs=-1, required=True, metavar="ID HOST:PORT [ID HOST:PORT]...")


@members.command()
@PAIRS
@click.option("--no-vote", is_flag=True, help="Add the servers as learners, which replicate all files but don't vote.")
@click.pass_obj
def add(cluster: ClusterAccess, pairs: Sequence[str], no_vote: bool) -> None:
    """Add new servers, given their ids and client addresses.

    Their other ports are derived from the client port, as with quintet-start-cluster. Start the servers afterwards.
    Each replicates all files, and becomes a voter once it has caught up.
    """
    added = _parse_pairs(pairs)
    with _changing(cluster) as change:
        for server_id, address in added:
            change.add(server_id, address, votes=not no_vote)


@members.command()
@click.argument("words", nargs=-1, required=True, metavar="ID...")
@click.pass_obj
def remove(cluster: ClusterAccess, words: Sequence[str]) -> None:
    """Remove servers from the cluster, and shut them down.

    Removing all servers that are still joining cancels a replacement, and the old servers stay.

    To retire a standby whose copy you have stopped, give its address from the status instead of an ID. The standby
    keeps running, and keeps its files.
    """
    if all(":" in word for word in words):
        _retire_standbys(cluster, words)
        return
    ids = [_parse_removed_id(word) for word in words]
    with _changing(cluster) as change:
        change.remove(ids)
    warn(f"a removed machine {_KEEPS_ACCESS}")


def _parse_removed_id(word: str) -> int:
    if ":" in word:
        raise click.UsageError(f"{word!r} isn't the id of a server: give either ids, or the HOST:PORT of standbys")
    try:
        server_id: int = click.types.convert_type(click.IntRange(min=1)).convert(word, None, None)
    except click.BadParameter as error:
        error.param_hint = "'ID...'"
        raise
    return server_id


def _retire_standbys(cluster: ClusterAccess, addresses: Sequence[str]) -> None:
    """Remove standbys from the status. They needn't exist any more."""
    cluster.act_as_admin()
    with cluster.connected() as client:
        listed = {each.address for each in _leaders_status(cluster, client).standbys}
        for address in addresses:
            if address not in listed:
                known = ", ".join(sorted(listed)) or "none"
                fail(f"no standby is at {address} (the status lists {known}); to remove a server, give its id")
        for address in dict.fromkeys(addresses):
            run(client.session.call(Proposal((RetireStandby(b"", address.encode()),))))
            print(f"retired the standby at {address}; it is listed again if its copy still runs")


@members.command()
@PAIRS
@click.pass_obj
def replace(cluster: ClusterAccess, pairs: Sequence[str]) -> None:
    """Replace servers, given the client addresses of their replacements.

    The replacements get new ids. The old servers keep running until the new ones have caught up, and then shut down.
    """
    replaced = _parse_pairs(pairs)
    with _changing(cluster) as change:
        for server_id, address in replaced:
            change.replace(server_id, address)
    warn(f"a replaced machine {_KEEPS_ACCESS}")


@members.command()
@click.option(
    "--expires",
    "seconds",
    type=WholeDuration(1, VALID_SECONDS_MAX),
    default=VALID_SECONDS,
    help="How long the token is valid, such as 10m or 2d.  [default: 1h]",
)
@click.option("--revoke", is_flag=True, help="Revoke all existing join tokens instead of creating one.")
@click.pass_obj
def invite(cluster: ClusterAccess, seconds: int, revoke: bool) -> None:
    """Print a join token for new machines, which quintet-fileserver join asks for.

    The token grants access to all files, so keep it secret. This works only for clusters created by init. While the
    members are restricted, run it with sudo on a server's machine.
    """
    with _as_member_admin(cluster) as client:
        if revoke:
            run(client.session.call(Proposal((RevokeInvitations(),))))
            warn(f"all join tokens are revoked, but a machine that has used one {_KEEPS_ACCESS}")
        else:
            print(expect(Status, run(client.session.call(Invite(seconds)))).values["token"])


@members.command()
@click.option("--off", "is_off", is_flag=True, help="Lift the restriction. Only the operator can.")
@JSON
@click.pass_obj
def restrict(cluster: ClusterAccess, is_off: bool, as_json: bool) -> None:
    """Allow only the operator to create join tokens and change the members.

    A cluster that init creates starts like this. Otherwise, an admin of all files can add a machine of their own, and
    lift all protection as its operator.

    Existing join tokens are revoked. Afterwards, run members with sudo on a server's machine, where it acts as the
    operator.
    """
    with _as_member_admin(cluster) as client:
        result = run(client.session.call(Proposal((RestrictMembers(not is_off),))))
    is_changed = result == 1
    if as_json:
        print_json(changed=is_changed, members_restricted=not is_off)
        return
    allowed = "admins of all files" if is_off else "only the operator"
    print(f"{'changed' if is_changed else 'unchanged'}: {allowed} may create join tokens and change the members")


@contextmanager
def _as_member_admin(cluster: ClusterAccess) -> Iterator[Client]:
    """Yield a client for changing the members. If only the operator may do that, fail with the command to run."""
    cluster.act_as_member_admin()
    with cluster.connected() as client:
        try:
            yield client
        except DeniedError as error:
            if error.reason is not Reason.MEMBERS_RESTRICTED:
                raise
            command = f"sudo quintet-fs --user operator {shlex.join(_words_of_command())}"
            why = "the members are restricted to the operator"
            raise DeniedError(f"{why}: on a server's machine, run {command}") from error


def _words_of_command() -> list[str]:
    """Return the current command with its arguments, but without the options that say how to connect."""
    words: list[str] = click.get_current_context().meta[_WORDS_KEY]
    return ["members", *words]


def _parse_pairs(words: Sequence[str]) -> list[tuple[int, Address]]:
    if len(words) % 2:
        raise click.UsageError(f"{words[-1]!r} has no partner: give an id and an address for each server")
    pairs = []
    for id_word, address_word in zip(words[::2], words[1::2], strict=True):
        if not (id_word.isascii() and id_word.isdigit() and 1 <= int(id_word) <= 1_000_000):
            raise click.UsageError(f"{id_word!r} isn't the id of a server, a number from 1 to 1000000")
        try:
            pairs.append((int(id_word), Address.parse(address_word)))
        except ValueError as error:
            raise click.UsageError(str(error)) from error
    return pairs


@contextmanager
def _changing(cluster: ClusterAccess) -> Iterator[MemberChange]:
    """Send the change that the ``with`` block describes. Wait until it is done, or new servers have to be started."""
    with _as_member_admin(cluster) as client:
        status = _leaders_status(cluster, client)  # A follower may be behind, or run an older release.
        servers = servers_of(status)
        change = MemberChange(servers)
        try:
            yield change
        except ValueError as error:
            raise click.UsageError(str(error)) from error
        if not change.voters:
            fail(
                "the last server with a vote can't be removed; to shut it down, stop its service or use quintet-fs stop"
            )
        click.echo(_survives([*change.voters]), err=True)
        # A temporary admin can't change restricted members, but the operator's own server relays the request.
        credentials = nullcontext(cluster.auth()) if status.members_restricted else valid_everywhere(cluster, client)
        try:
            with credentials as auth, Members(cluster.client_with(auth), status) as admin:
                _send(cluster, client, admin, change)
        except VersionError:
            fail("the members have been changed at the same time: look at them and try again", Exit.NOT_APPLIED)
        except DeniedError:
            raise
        except BadRequestError as error:
            fail(f"the members weren't changed: {error}", Exit.NOT_APPLIED)
        # The server that was asked may be leaving. The status of the others needs no token.
        staying = [status.addresses[server_id] for server_id in change.voters if server_id in servers]
        with cluster.client_with(None, *staying) as observer:
            try:
                _wait(cluster, observer, {*change.voters, *change.learners})
            except NotAppliedError as error:
                fail(f"the change has begun, but no member can be reached from here: {error}", Exit.OUTCOME_UNKNOWN)


def _send(cluster: ClusterAccess, client: Client, admin: Members, change: MemberChange) -> None:
    """Begin a change. Raises VersionError if somebody else has changed the members since ``admin`` got its status."""
    status = admin.status
    deadline = time.monotonic() + cluster.timeout_seconds
    while True:
        try:
            admin.call(LEADER, ChangeMembers(status.members_index, change.document().encode()))
        except VersionError:  # The leader's own steps towards the wanted members count as changes too.
            time.sleep(POLL_SECONDS)
            status = _leaders_status(cluster, client)
            if not change.still_applies_to(servers_of(status)) or time.monotonic() > deadline:
                raise
        else:
            return


def _wait(cluster: ClusterAccess, client: Client, members_wanted: set[int]) -> None:
    """Wait until the change is complete or makes no progress. New servers that don't run are left to the user."""
    timeout_seconds = cluster.timeout_seconds
    missing_bytes = 0
    deadline = time.monotonic() + timeout_seconds
    linked_at = time.monotonic() + _LINK_SECONDS
    while True:
        status = ServerStatus.parse(client.status())
        servers = servers_of(status)
        joining = [server_id for server_id, server in servers.items() if server.wanted and not server.voter]
        if servers.keys() == members_wanted and all(server.wanted == server.voter for server in servers.values()):
            return
        unlinked = [each for each in joining if not servers[each].supported_version]
        silent = [each for each in unlinked if not first_run.accepts(status.addresses[each])]
        # Through a forwarded address, the members' own ports may be closed although they run.
        if silent and (time.monotonic() > linked_at or {*cluster.servers} <= {*status.addresses.values()}):
            break
        if time.monotonic() > deadline and not silent:
            earlier_bytes = missing_bytes
            with Members(cluster.client_with(None), status) as others:
                missing_bytes = sum(it.content.missing_bytes for it in map(others.status_of, joining) if it)
            if missing_bytes != earlier_bytes:
                click.echo(f"catching up: {math.ceil(missing_bytes / _MIB)} MiB of content left to fetch", err=True)
                deadline = time.monotonic() + timeout_seconds
                continue
            fail(
                f"the change goes on, but isn't complete after {timeout_seconds:g} s: see quintet-fs members",
                Exit.OUTCOME_UNKNOWN,
            )
        time.sleep(POLL_SECONDS)
    for server_id in silent:
        command = f"quintet-fileserver --config cluster.json --id {server_id} --dir {SERVICE_DIRECTORY}"
        advise(f"now start server {server_id} at {servers[server_id].client}: {command}", err=True)
    if not status.users:
        click.echo("add --open if the other servers have it: otherwise a new one refuses other machines", err=True)
    click.echo('set "new_cluster": false in every cluster.json', err=True)
    advise(
        "if the cluster was made by init, run quintet-fileserver join there instead, "
        "with a token from quintet-fs members invite",
        err=True,
    )
