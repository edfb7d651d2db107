"""Lets the operator of one machine send requests that only another server can execute, such as the leader.

An operator's token is valid at one server only. Users are valid at all of them. So the operator adds an admin through
the local server, sends the request as that admin, and removes the admin again. Only this process knows the token, so an
admin that a crash leaves behind gives nobody access.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Iterator
from contextlib import contextmanager

from fileserver.cli.common import advise
from fileserver.cli.fs_commands.connection import OPERATOR_NAME, ClusterAccess
from fileserver.client import Client, ClientError, DeniedError
from fileserver.client.session import Auth
from fileserver.local_cluster.registry import operator_token_of
from fileserver.model.health.status import ServerStatus


@contextmanager
def valid_everywhere(cluster: ClusterAccess, client: Client) -> Iterator[Auth | None]:
    """Yield credentials that all servers accept. ``client`` is signed in as the command line says."""
    auth = cluster.auth()
    status = ServerStatus.parse(client.status())
    members = status.addresses.values()
    if not callable(auth) or not status.users or all(map(operator_token_of, members)):
        yield auth
        return
    name = f"{OPERATOR_NAME}-{secrets.token_hex(4)}"
    credentials = name, client.users.add(name, admin=[b""])
    try:
        yield credentials
    finally:
        try:
            with cluster.client_with(credentials, *members) as admin:  # The local server may have left the cluster.
                admin.users.remove(name)
        except DeniedError:
            pass  # The user was removed, and the request was sent again.
        except ClientError as error:
            how = f"quintet-fs users remove {shlex.quote(name)}"
            advise(f"a temporary user is left ({error}): remove it with {how}", err=True)
