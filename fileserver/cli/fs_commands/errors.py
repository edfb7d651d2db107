"""How the commands of ``bin/fs`` end when a request fails: with one line and an exit status."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from fileserver import client as library
from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.spelling import shown
from fileserver.client.history.past import NAMED_MAX, unknown_texts
from fileserver.config import Address
from fileserver.config.addresses import is_loopback
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.registry import (
    DIRECTORY_VARIABLE,
    SERVICE_DIRECTORY,
    USUAL_SERVERS,
    default_servers,
    is_awaited,
    named_directory,
    unreadable_service,
)
from raftnode.network.tls.files import CertificateError

_EXITS: Final[dict[type[library.ClientError], Exit]] = {
    library.NoSuchFileError: Exit.NO_SUCH_FILE,
    library.GoneError: Exit.NO_SUCH_FILE,
    library.SplitDatabaseError: Exit.CONFLICT,
    library.BadRequestError: Exit.UNUSABLE,
    library.VersionError: Exit.CONFLICT,
    library.LockHeldError: Exit.CONFLICT,
    library.NotAppliedError: Exit.NOT_APPLIED,
    library.OutcomeUnknownError: Exit.OUTCOME_UNKNOWN,
    library.ProtocolError: Exit.OUTCOME_UNKNOWN,
    library.IncompleteError: Exit.PARTLY_DONE,
    library.LockLostError: Exit.OUTCOME_UNKNOWN,
}


def hidden_cluster() -> str | None:
    """Say why this user may not see a cluster that exists, and what to do; None if nothing suggests one."""
    if directory := unreadable_service():
        advice = "run the command with sudo, or log in with quintet-fs login"
        return f"you may not read the files of this machine's server in {directory}: {advice}"
    if is_awaited(SERVICE_DIRECTORY):
        return "the server of this container isn't running: its log says whether it waits for init or join"
    if (user := os.environ.get("SUDO_USER")) and user != "root":
        return f"sudo hides the login and the clusters of {user}: run the command without sudo, or use --servers"
    return None


def how_to_reach(servers: Sequence[Address]) -> str:
    """Say what to do if none of these servers answers."""
    if named_directory() and {*servers} <= {*default_servers()}:
        return f"start the cluster of {named_directory()}, which {DIRECTORY_VARIABLE} names, or unset that variable"
    if {*servers} == {*USUAL_SERVERS} and (cause := hidden_cluster()):
        return cause
    if not all(is_loopback(each.host) for each in servers):
        return "start the servers, check the network, or name other servers with --servers"
    login = ", log in to one with quintet-fs login" if {*servers} == {*USUAL_SERVERS} else ""
    return f"start a cluster with quintet-start-cluster{login}, or name other servers with --servers"


@contextmanager
def explained_errors() -> Iterator[None]:
    """End the program if the ``with`` block raises an error of the client library."""
    try:
        yield
    except library.UnreachableError as error:
        fail(f"{error}: {how_to_reach(error.servers)}", Exit.NOT_APPLIED)
    except CertificateError as error:
        fail(f"--{error.key}: {error}")
    except library.ClientError as error:
        if isinstance(error, library.UnknownPastError) and error.known_since:
            texts = unknown_texts(error.unknown)
            if len(texts) > NAMED_MAX:
                for text in texts:
                    warn(shown(f"not known at that instant: {text}", sys.stderr))
        status = next(_EXITS[kind] for kind in type(error).__mro__ if kind in _EXITS)
        fail(shown(str(error), sys.stderr), status)
