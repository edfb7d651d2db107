"""``bin/fs users``: show and change users, their permissions and their secrets."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from typing import Any, Final

import click

from fileserver.cli.common import PathOption, PlainNumber, fail, warn
from fileserver.cli.fs_commands.admin.prefixes import shown_prefix, visible_name
from fileserver.cli.fs_commands.completion import complete_name
from fileserver.cli.fs_commands.connection import ClusterAccess, secret_of
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.outcome import CHANGED_JSON
from fileserver.cli.terminal import is_terminal, one_line
from fileserver.cli.units import WholeDuration
from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.client.access.provisioning import WantedUser, plan_user, promotion_warnings, removed_permissions
from fileserver.client.access.user_listing import list_users
from fileserver.client.access.users import explicit_permissions, requested_permissions
from fileserver.client.arguments import encode_client
from fileserver.client.explicit_prefixes import starred
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model.access.users import ANYONE, BACKUP_LEVELS, LEVELS, Permission
from fileserver.model.commands import Proposal, RevokeSecrets, SetKey
from fileserver.model.errors import Reason
from fileserver.model.names import text_of
from fileserver.model.s3.buckets import bucket_of

_ANYONE: Final = ANYONE.decode()
_FOR_BACKUPS: Final = ("backup", "backup_keys")
_FROM: Final = click.option(
    "--from",
    "file",
    type=PathOption(allow_dash=True),
    metavar="FILE",
    help="Read the secret from FILE, or - for standard input. It needs at least 20 random characters.",
)
_CERTIFICATE: Final = click.option(
    "--certificate", is_flag=True, help="Create no token: the user signs in with a client certificate for this name."
)
_STILL_OPEN: Final = (
    "everybody can still read and write all files without signing in, now also from other machines, "
    "until you run quintet-fs users remove anyone"
)
_KEEP_OLD: Final = click.option(
    "--keep-old",
    type=WholeDuration(min=0),
    default=0,
    metavar="TIME",
    help="Keep the old secret valid for this long, in seconds or with a unit, such as 1h.",
)


def _prefixes(level: str, meaning: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    return click.option(
        f"--{level}",
        multiple=True,
        metavar="PREFIX",
        shell_complete=complete_name,
        help=f"Let the user {meaning} files whose names begin with PREFIX.",
    )


def _permissions(command: Callable[..., None]) -> Any:
    """Add the options that say what a user may do. The command gets them as arguments for the client library."""

    @_prefixes("read", "read")
    @_prefixes("write", "read and write")
    @_prefixes("admin", "read and write, and manage the users of,")
    @click.option("--backup", is_flag=True, help="Let the user take backups, which contain all files.")
    @click.option("--backup-keys", is_flag=True, help="Like --backup, but including every user's S3 secret key.")
    @click.option(
        "--requests",
        type=PlainNumber(),
        metavar="N",
        help="Rate limit, in requests per second per server; 0 means unlimited.",
    )
    @wraps(command)
    def with_permissions(*arguments: Any, requests: int | None, **others: Any) -> None:
        given = {level: others.pop(level) for level in ("read", "write", "admin")}
        permissions: dict[str, Any] = {level: [*map(os.fsencode, prefixes)] for level, prefixes in given.items()}
        permissions |= {level: others.pop(level) for level in _FOR_BACKUPS}
        if requests is not None:
            permissions["requests_per_second"] = requests
        cluster: ClusterAccess = click.get_current_context().obj
        cluster.refuse_ambiguous(*given["read"], *given["write"], *given["admin"])
        command(*arguments, permissions=permissions, **others)

    return with_permissions


def _shown_public(level: str, prefix: bytes) -> str:
    return visible_name(prefix) if level == "get-file" else shown_prefix(prefix)


@click.group(invoke_without_command=True)
@JSON
@click.pass_obj
def users(cluster: ClusterAccess, as_json: bool) -> None:
    """List or manage users, their permissions and their secrets.

    PREFIX is a folder such as conf/, or '' for all files. 'conf*' covers every path that begins with conf, including
    conf2/x. The star is optional after one of - _ . :

    The permissions "anyone get" and "anyone list" come from bucket policies. Change them with an S3 client.

    You must be an admin of the affected files. Without --user, this signs in as the operator, which works on a server's
    own machine if you can read its files.
    """
    cluster.act_as_admin()
    if click.get_current_context().invoked_subcommand is None:
        with cluster.connected() as client:
            _list_users(client, as_json)


def _list_users(client: Client, as_json: bool) -> None:
    listing = run(list_users(client.session))
    if is_terminal(sys.stdout) and not listing.users:
        click.echo("there are no users: everybody may do everything", err=True)
    if as_json:
        for row in listing.as_json():
            print_json(**row)
        return
    for user in listing.users:
        name = one_line(user.name, sys.stdout)
        for level, prefixes in (("read", user.read), ("write", user.write), ("admin", user.admin)):
            for prefix in prefixes:
                print(name, level, shown_prefix(prefix))
        if user.backup:
            print(name, "backup-keys" if user.backup_keys else "backup")
        if user.requests_per_second:
            print(name, "requests", user.requests_per_second)
        if own := listing.secrets.get(user.name):
            _print_secrets(name, own, has_token=user.has_token)
    for level, prefix in listing.public:
        print(_ANYONE, level, _shown_public(level, prefix))


def _print_secrets(name: str, own: dict[str, Any], *, has_token: bool) -> None:
    if has_token:
        print(name, "token set", own["token_set"] or "unknown")
    if own["has_key"]:
        print(name, "key set", own["key_set"] or "unknown")
    for old in own["old_secrets"]:
        print(name, f"old-{old['kind']}", "set", old["set"] or "unknown", "ends", old["ends"])
    if tokens := own["join_tokens"]:
        date = tokens["made_after"]
        condition = f" if made after {date}" if date else ""
        print(name, f"join-tokens may be valid{condition}")


@users.command()
@click.argument("name")
@_permissions
@_CERTIFICATE
@_FROM
@click.pass_obj
def add(cluster: ClusterAccess, name: str, certificate: bool, file: str | None, permissions: dict[str, Any]) -> None:
    """Add a user, and print the token, which can't be shown again.

    The first user must be an admin of all files. Adding it also creates the user "anyone". Until you remove "anyone",
    all files can be read and written without signing in, also from other machines.

    With --from, nothing is printed, and the command also succeeds if the user already exists with the same token and
    permissions.
    """
    chosen = _chosen_token(file, certificate=certificate)
    has_token = not certificate and name != _ANYONE
    with cluster.connected() as client:
        try:
            is_first = _check_first_user(client, name, permissions)
            token = client.users.add(name, has_token=has_token, token=chosen, **permissions)
        except BadRequestError as error:
            # Whoever has added the first user without signing in is denied the second time.
            if not chosen or error.reason not in (Reason.USER_EXISTS, Reason.NO_PERMISSION):
                raise
            if _exists_already(cluster, name, chosen, permissions):
                return
            if error.reason is Reason.USER_EXISTS:
                advice = "change these with quintet-fs users token and quintet-fs users change"
                fail(f"{error}, with another token or other permissions: {advice}")
            raise
    if token and chosen is None:
        print(token)
    if is_first:
        warn(_STILL_OPEN)


def _chosen_token(file: str | None, *, certificate: bool) -> str | None:
    if certificate and file is not None:
        raise click.UsageError("--certificate makes no token, so it can't be combined with --from")
    return secret_of("--from", file)


def _check_first_user(client: Client, name: str, permissions: dict[str, Any]) -> bool:
    """Return whether the cluster has no users yet. If so, exit unless the new one is an admin of all files."""
    is_first = not client.users.list()
    if is_first and b"" not in permissions["admin"]:
        how = f"quintet-fs users add {shlex.quote(name)} --admin ''"
        fail(f"the first user has to be an admin of all files: {how}")
    return is_first


@users.command("set")
@click.argument("name")
@_permissions
@_CERTIFICATE
@_FROM
@click.option(
    "--key-from",
    "key_file",
    type=PathOption(allow_dash=True),
    metavar="FILE",
    help="Read the S3 secret key from FILE, or - for standard input.",
)
@CHANGED_JSON
@click.pass_obj
def set_user(
    cluster: ClusterAccess,
    name: str,
    certificate: bool,
    file: str | None,
    key_file: str | None,
    as_json: bool,
    permissions: dict[str, Any],
) -> None:
    """Create a user, or give it exactly these permissions and this rate limit.

    --from sets the token, and --key-from the S3 key. Secrets that you omit stay as they are, and revoked ones are
    refused. A new user without --from gets a random token, which is printed once. If nothing differs, nothing changes.
    """
    if file == key_file == "-":
        raise click.UsageError("only one of --from and --key-from can read standard input; use a file for the other")
    chosen = _chosen_token(file, certificate=certificate)
    chosen_key = secret_of("--key-from", key_file)
    with cluster.connected() as client:
        is_first = _check_first_user(client, name, permissions)
        wanted = WantedUser(
            name,
            _as_stored(client, name, permissions),
            permissions.get("requests_per_second"),
            has_token=not certificate and name != _ANYONE,
            token=chosen,
            key=chosen_key,
        )
        plan = run(plan_user(client.session, wanted, cluster.user))
        for command in plan.commands:
            if is_first and plan.new_token and isinstance(command, SetKey):  # Only the new user is an admin now.
                with cluster.client_with((name, plan.new_token)) as admin:
                    run(admin.session.call(Proposal((command,))))
            else:
                run(client.session.call(Proposal((command,))))
    for warning in plan.warnings:
        warn(f"warning: {warning}")
    if plan.new_token:
        _update_own_login(cluster, name, plan.new_token)
    generated = {"token": plan.new_token} if plan.new_token and chosen is None else {}
    if as_json:
        print_json(changed=bool(plan.commands), **generated)
    elif generated:
        print(plan.new_token)
    if is_first:
        warn(_STILL_OPEN)


def _as_stored(client: Client, name: str, permissions: dict[str, Any]) -> tuple[Permission, ...]:
    prefixes = [permissions[level] for level in ("read", "write", "admin")]
    typed = requested_permissions(*prefixes, backup=permissions["backup"], backup_keys=permissions["backup_keys"])
    return run(explicit_permissions(client.session, name, typed))


def _exists_already(cluster: ClusterAccess, name: str, token: str, permissions: dict[str, Any]) -> bool:
    """Sign in as a user, and return whether it has these permissions."""
    options = cluster.client_options()._replace(auth=(name, token))
    with suppress(DeniedError), Client(**options._asdict()) as client:
        wanted = _as_stored(client, name, permissions)
        granted = {level: {prefix for each, prefix in wanted if each == level} for level in LEVELS}
        return any(
            user.name == name
            and all({*getattr(user, level.decode())} == granted[level] for level in LEVELS)
            and user.backup == (permissions["backup"] or permissions["backup_keys"])
            and user.backup_keys == permissions["backup_keys"]
            # Without --requests, the user may have got the limit of the folder's admin.
            and permissions.get("requests_per_second") in (None, user.requests_per_second)
            for user in client.users.list()
        )
    return False


@users.command()
@click.argument("name")
@_permissions
@click.pass_obj
def change(cluster: ClusterAccess, name: str, permissions: dict[str, Any]) -> None:
    """Replace the permissions of a user, and list those that were removed. The token stays the same."""
    if not any(permissions.values()) and "requests_per_second" not in permissions:
        raise click.UsageError("say what the user may do, with --read, --write, --admin, --backup or --requests")
    with cluster.connected() as client:
        warnings = []
        removed = []
        with suppress(BadRequestError, DeniedError, ValueError):  # The change itself reports these better.
            wanted = _as_stored(client, name, permissions)
            removed = run(removed_permissions(client.session, name, wanted))
            warnings = run(promotion_warnings(client.session, name, wanted))
        client.users.change(name, **permissions)
    if removed:
        warn(f"removed from {name}: {' '.join(map(_as_option, removed))}")
    for warning in warnings:
        warn(f"warning: {warning}")


def _as_option(permission: Permission) -> str:
    level, prefix = permission
    if level in BACKUP_LEVELS:
        return f"--{level.decode()}"
    return f"--{level.decode()} {shlex.quote(text_of(starred(prefix)))}"


@users.command()
@click.argument("name")
@_KEEP_OLD
@_FROM
@click.pass_obj
def token(cluster: ClusterAccess, name: str, keep_old: int, file: str | None) -> None:
    """Generate a new token for a user. Without --keep-old, the old one stops working at once.

    With --from, nothing is printed, and running the command again signs nobody out.
    """
    chosen = secret_of("--from", file)
    with cluster.connected() as client:
        new = client.users.new_token(name, token=chosen, keep_old_seconds=keep_old)
    try:
        _update_own_login(cluster, name, new)
    finally:
        if chosen is None:
            print(new)


def _update_own_login(cluster: ClusterAccess, name: str, new: str) -> None:
    if cluster.login is not None and cluster.login.user == name:
        try:
            cluster.update_login(cluster.login._replace(token=new))
        except (OSError, ValueError) as error:
            why = f"the token was replaced, but the stored login still has the old one ({error})"
            fail(f"{why}: run quintet-fs login again", Exit.PARTLY_DONE)


@users.command()
@click.argument("name")
@click.option("--none", "is_none", is_flag=True, help="Remove the key.")
@_KEEP_OLD
@_FROM
@click.pass_obj
def key(cluster: ClusterAccess, name: str, is_none: bool, keep_old: int, file: str | None) -> None:
    """Generate a new S3 secret key. The access key is NAME. Without --keep-old, the old key stops working at once.

    With --from, nothing is printed, and running the command again changes nothing.
    """
    if is_none and (keep_old or file is not None):
        raise click.UsageError("--none removes the key at once, so it takes neither --keep-old nor --from")
    chosen = secret_of("--from", file)
    with cluster.connected() as client:
        if is_none:
            client.users.remove_key(name)
            return
        new = client.users.new_key(name, key=chosen, keep_old_seconds=keep_old)
    if chosen is None:
        print(new)


@users.command()
@click.argument("name", required=False)
@click.option(
    "--all", "all_users", is_flag=True, help="Revoke them for all users, including the operator's join tokens."
)
@click.pass_obj
def revoke(cluster: ClusterAccess, name: str | None, all_users: bool) -> None:
    """Revoke a user's S3 key, share links, overlapping secrets and join tokens. The current token stays valid."""
    if all_users is (name is not None) or name == "*":
        raise click.UsageError("name a user, or use --all")
    with cluster.connected() as client:
        run(client.session.call(Proposal((RevokeSecrets(b"" if name is None else encode_client(name)),))))
    warn("revoked; current tokens and client certificates still work, and so do machines that have already joined")


@users.command()
@click.argument("name", required=False)
@click.option("--all", "all_users", is_flag=True, help="Remove all users, so that nobody needs to sign in.")
@click.option("--if-exists", is_flag=True, help="Don't fail if there is no such user.")
@CHANGED_JSON
@click.pass_obj
def remove(cluster: ClusterAccess, name: str | None, all_users: bool, if_exists: bool, as_json: bool) -> None:
    """Remove a user, who loses all permissions at once."""
    if all_users is (name is not None):
        raise click.UsageError("name a user, or use --all")
    with cluster.connected() as client:
        changed = _remove_all(client) if name is None else _remove(client, name, if_exists=if_exists)
    if as_json:
        print_json(changed=changed)


def _remove_all(client: Client) -> bool:
    had_users = bool(client.users.list())
    if had_users:
        client.users.remove_all()
    warn(
        "there are no users now: anybody on the servers' machines may read, change and administer everything, "
        "and other machines are refused unless the servers have --open"
    )
    return had_users


def _remove(client: Client, name: str, *, if_exists: bool) -> bool:
    if name == _ANYONE:
        _warn_of_public_files(client)
    try:
        client.users.remove(name)
    except BadRequestError as error:
        # The list also works between installing this release and restarting the server, when errors have no codes.
        is_permitted = not isinstance(error, DeniedError)
        if if_exists and is_permitted and name not in {user.name for user in client.users.list()}:
            return False
        raise
    return True


def _warn_of_public_files(client: Client) -> None:
    """Warn that buckets' policies, although listed under anyone, stay when that user is removed."""
    with suppress(DeniedError):
        by_bucket: dict[bytes, set[str]] = {}
        for level, prefix in client.users.public():
            by_bucket.setdefault(bucket_of(prefix), set()).add(_shown_public(level, prefix))
        for prefixes in by_bucket.values():
            others = f", like {len(prefixes) - 1:,} more in that bucket," if len(prefixes) > 1 else ""
            first = min(prefixes)
            warn(f"warning: {first} stays public{others} until you delete its bucket's policy with an S3 client")
