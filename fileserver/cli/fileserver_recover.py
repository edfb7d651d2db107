"""``bin/fileserver recover``: make a new cluster of one server's files, when a majority is lost for good."""

from __future__ import annotations

import shlex
import ssl
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import click

from fileserver.cli.common import advise, config_option, explain, fail
from fileserver.cli.fs_commands.confirmation import YES, confirm_loss
from fileserver.cli.fs_commands.first_run import accepts
from fileserver.cli.server_directories import DIRECTORY, DIRECTORY_OPTION, directories_of, servers_in
from fileserver.cli.terminal import visible
from fileserver.client import Client, ClientError
from fileserver.client.access.authority import unverified_context
from fileserver.config import Address, ClusterConfig, ConfigError, load_config
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.local_server import LocalServer
from fileserver.local_cluster.registry import tls_of
from fileserver.model.health.problems import named
from fileserver.model.health.status import ServerStatus
from fileserver.platforms import probes
from fileserver.server.directory import data_loss, members_file, new_cluster
from fileserver.server.directory.check import DirectoryContents
from fileserver.server.directory.check import check as check_directory
from fileserver.server.directory.full_disk import retry_without_reserve
from fileserver.server.directory.last_state import ReplayDiverged
from fileserver.server.directory.members_file import Members, first_members
from fileserver.server.directory.quarantine import Replaced, require_not_replaced
from fileserver.setup.directory import AUTHORITY_KEY_NAME
from raftnode.network.tls.files import CertificateError, TlsFiles
from raftnode.storage.errors import DirectoryInUse, DiskFull, StorageError, WrongDirectory
from raftnode.storage.filesystem import OsFileSystem

ANSWER_SECONDS: Final = 3.0
ELECTION_SECONDS: Final = 3.0
"""How long followers may take to notice that their leader has stopped."""


@click.command()
@DIRECTORY
@DIRECTORY_OPTION
@config_option(help="cluster.json, if the server's address has changed or its data predates release 0.2.0.")
@YES
def recover(argument: Path | None, option: Path | None, config_file: Path | None, yes: bool) -> None:
    """Create a new single-server cluster from the data in DIR.

    This is the last resort if a majority of the servers is permanently lost. It keeps this server's copy of all files.
    Changes that the server hadn't received are lost, even if they were acknowledged to clients. If several servers
    survive, use the most up-to-date one: quintet-fileserver check shows the last entry of each.

    It also lets a single server whose log or snapshot is damaged continue with the data that is left.

    Then start the server, and add others with quintet-fs members add. They have to start with empty directories.

    The command refuses to run while the cluster has a leader, even if DIR is only a copy.

    Exit status: 0 if the new cluster is complete, and 5 if it was created but the content of some files is missing.
    1 if the server's data can't be used, and 2 for other refusals. Without a terminal, it refuses unless it has --yes.
    """
    directories = directories_of(argument, option)
    if len(directories) > 1:
        how = "quintet-fileserver check shows which one knows most"
        fail(f"{directories[0].parent} has the files of {len(directories)} servers: name one of them; {how}")
    (directory,) = directories
    try:
        contents = check_directory(directory)
        config = None if config_file is None else load_config(config_file)
        if contents is None:
            fail(f"{directory} has no files of a server")
        members = members_file.read(directory, config) or _members_without_record(directory, contents, config)
        if contents.server_id not in members.servers and contents.members is not None:
            members = Members(contents.members, contents.index)  # The file is written later than the log.
        recorded = members
        if config is not None:
            members = first_members(members, config)
        if contents.server_id not in members.servers:
            fail(
                f"server {contents.server_id} isn't a member of its cluster, which has {named(members.servers)}: "
                "use the directory of a member, or restore a backup"
            )
        tls = _tls_for(directory, config, contents.server_id)
        ask = partial(_statuses, contents.server_id, contents.cluster_id, members, recorded, tls)
        _refuse_if_the_cluster_works(contents.server_id, ask)
        require_not_replaced(directory)
        _ask(directory, contents, members, yes=yes)
        member = members.servers[contents.server_id]
        create = partial(new_cluster.make_new_cluster, OsFileSystem(), directory, member, time.time_ns() // 1000)
        new = retry_without_reserve(directory, create)
        retry_without_reserve(directory, partial(new_cluster.record, directory, new))
    except DirectoryInUse as error:
        fail(f"{error}: stop it first")
    except (ConfigError, Replaced, WrongDirectory) as error:
        fail(str(error))
    except ReplayDiverged as error:
        fail(str(error), Exit.FAILED)
    except DiskFull as error:
        fail(f"{error}; make room on the disk, and run this again", Exit.FAILED)
    except StorageError as error:
        fail(f"{error}; use another server's directory or a backup", Exit.FAILED)
    except OSError as error:
        fail(explain(error), Exit.FAILED)
    server = contents.server_id
    print(f"server {server} is a cluster of its own now; files: {new.files}, next version {new.version + 1}")
    lost = {path for damage in contents.damaged_content if not damage.is_in_log for path in damage.paths}
    if lost:
        check = shlex.join(["quintet-fileserver", "check", str(directory)])
        advise(
            f"content is missing for {len(lost)} path{'s' if len(lost) > 1 else ''}: copy the files that "
            f"{check} names from another server's content/ before you erase it"
        )
    _say_what_follows(directory, contents)
    if lost:
        sys.exit(Exit.PARTLY_DONE)


def _say_what_follows(directory: Path, contents: DirectoryContents) -> None:
    if contents.is_catching_up and not contents.has_peers:
        print("start it as before")
        return
    server = contents.server_id
    parent = directory.absolute().parent
    if probes.exists(parent / AUTHORITY_KEY_NAME):
        advise(f"start it as before, or with quintet-fileserver --dir {shlex.quote(str(parent))}")
        advise("move the whole directory away on every other machine, and use quintet-fileserver join there")
        return
    start = f"quintet-fileserver --config cluster.json --id {server} --dir {shlex.quote(str(directory))}"
    advise(f"start it with {start}\nand add others with quintet-fs members add")
    print("these have to start with empty directories")
    print('set "new_cluster": false in every cluster.json, so that no empty server starts another cluster')
    old = [str(path) for path in servers_in(parent) if path != directory.absolute()]
    if old:
        print(f"first move these away, which belong to the old cluster: {', '.join(old)}")


def _tls_for(directory: Path, config: ClusterConfig | None, server_id: int) -> TlsFiles | None:
    """Return the files with which a server that doesn't run would connect to the others."""
    if config is not None:
        return config.tls_files("client", server_id)
    server = LocalServer.read(directory)
    return None if server is None else server.tls


def _members_without_record(directory: Path, contents: DirectoryContents, config: ClusterConfig | None) -> Members:
    """Return the members according to the log, or else the configuration."""
    if contents.members is not None:
        return Members(contents.members, contents.index)
    if config is None:
        fail(f"{directory / members_file.MEMBERS_NAME} is damaged or missing: add --config cluster.json")
    return first_members(None, config)


def _statuses(
    server_id: int, cluster_id: int, members: Members, recorded: Members, tls: TlsFiles | None
) -> list[ServerStatus]:
    """Ask all members for their status, since one may be cut off or empty.

    If the directory is a copy, the originals run at the ``recorded`` addresses, whatever its configuration says. After
    a move, those may belong to an unrelated cluster instead.
    """
    others = [server.client for other, server in members.servers.items() if other != server_id]
    further = [server.client for server in recorded.servers.values() if server.client not in others]
    addresses = others + further
    tls = tls_of(addresses) or tls

    def status_at(address: Address) -> ServerStatus:
        try:
            return _status_of(address, tls)
        except (ClientError, CertificateError) as error:
            if not accepts(address):
                return ServerStatus()
            # Verification fails if the directory was moved, a file is damaged, or the clock is wrong. It isn't needed:
            # the request has no credentials, and the answer can only prevent the recovery.
            with suppress(ClientError):
                status = _status_of(address, unverified_context())
                if status.cluster_id == f"{cluster_id:x}":
                    return status
            click.echo(f"{address} runs, but can't be asked whether the cluster works: {error}", err=True)
            return ServerStatus()

    with ThreadPoolExecutor(len(addresses)) as threads:
        statuses = dict(zip(addresses, threads.map(status_at, addresses), strict=True))
    return [each for address, each in statuses.items() if address in others or each.cluster_id == f"{cluster_id:x}"]


def _status_of(address: Address, tls: TlsFiles | ssl.SSLContext | None) -> ServerStatus:
    with Client(address, timeout_seconds=ANSWER_SECONDS, tls=tls) as client:
        return ServerStatus.parse(client.status())


def _refuse_if_the_cluster_works(server_id: int, ask: Callable[[], list[ServerStatus]]) -> None:
    """Exit if the cluster has a leader."""
    working = [each for each in ask() if each.leader is not None]
    is_running = any(each.id == server_id for each in working)
    if not is_running and {each.leader for each in working} == {server_id}:
        time.sleep(ELECTION_SECONDS)
        working = [each for each in ask() if each.leader is not None]
    if not working:
        return
    if is_running or {each.leader for each in working} == {server_id}:
        fail(
            f"the cluster works, and server {server_id} is running in it: server {working[0].leader} leads it. "
            "To rehearse on a copy, use a machine that can't reach the cluster"
        )
    leader = next(each.leader for each in working if each.leader != server_id)
    if any(member.id == server_id for status in working for member in status.servers):
        advice = f"Start server {server_id} as usual, even if its files are damaged"
    else:
        advice = f"Server {server_id} isn't a member any more: move its directory away, and add the machine again"
    fail(f"the cluster works without server {server_id}: server {leader} leads it. {advice}")


def _ask(directory: Path, contents: DirectoryContents, members: Members, *, yes: bool) -> None:
    """Say what will happen, and let the user decide."""
    if contents.loss is not None:
        click.echo(
            f"{contents.loss.damage}. {data_loss.what_is_lost(contents.loss)}\n"
            "That includes changes to users and permissions, so check them before clients reconnect.\n"
            "The damaged files will be deleted. To keep them, copy the directory first.",
            err=True,
        )
    others = ", ".join(str(server) for server in members.servers if server != contents.server_id)
    losses = "It knows of no other server. The history of earlier versions will be lost."
    if others:
        losses = (
            "Changes that only other servers have will be lost, as will the history of earlier versions.\n"
            "If such a change has removed a user or a secret, that user or secret works again.\n"
            f"The old files of the other servers ({others}) can't be used with the new cluster.\n"
            "If these servers run, now or later, they stop as soon as they reach the new cluster."
        )
    click.echo(f"{directory} has {contents}.\n{losses}", err=True)
    _report_lost_content(contents)
    confirm_loss("a new cluster replaces the old one for good", "Make a new cluster?", yes=yes)


def _report_lost_content(contents: DirectoryContents) -> None:
    lost = [damage for damage in contents.damaged_content if not damage.is_in_log]
    for damage in lost:
        click.echo(f"{damage.file}: {damage.why}", err=True)
        for path in damage.paths:
            click.echo(f"  {visible(path)} has lost content", err=True)
    if lost:
        click.echo(
            "These paths can't be read until you write them again. To save them, copy the files with the same names "
            "from another server's content/, as this server's user.",
            err=True,
        )
