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
from fileserver.cli.fs_commands.admin.user_table import print_users, shown_public
from fileserver.cli.fs_commands.arguments import ExistingName, SettingPrefix
from fileserver.cli.fs_commands.confirmation import YES, confirm_loss
from fileserver.cli.fs_commands.connection import ClusterAccess, secret_of
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.outcome import CHANGED_JSON
from fileserver.cli.terminal import is_terminal
from fileserver.cli.units import WholeDuration
from fileserver.client import BadRequestError, Client, DeniedError, OutcomeUnknownError
from fileserver.client.access.expiries import Expiry, parse_expiry
from fileserver.client.access.grants import grant_permissions
from fileserver.client.access.own_rights import rights_of
from fileserver.client.access.provisioning import (
    WantedUser,
    expiry_to_set,
    plan_user,
    promotion_warnings,
    removed_permissions,
)
from fileserver.client.access.user_listing import UserListing, list_readers, list_users
from fileserver.client.access.users import explicit_permissions, random_token, requested_permissions, revoke_secrets
from fileserver.client.explicit_prefixes import starred
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model.access.users import ANYONE, BACKUP_LEVELS, LEVELS, Permission
from fileserver.model.commands import Proposal, RevokeSecrets, SetKey
from fileserver.model.errors import Reason
from fileserver.model.health.status import ServerStatus
from fileserver.model.names import text_of
from fileserver.model.s3.buckets import bucket_of
from fileserver.model.versions import FIRST_USER_SHUTS_OUT_SINCE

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
    return SettingPrefix().option(
        f"--{level}",
        level,
        multiple=True,
        metavar="PREFIX",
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
    @click.option(
        "--expires",
        metavar="WHEN",
        help="Lock the user out at a date, or after a time such as 90d. 'never' removes the expiry.",
    )
    @wraps(command)
    def with_permissions(*arguments: Any, requests: int | None, expires: str | None, **others: Any) -> None:
        given = {level: others.pop(level) for level in ("read", "write", "admin")}
        permissions: dict[str, Any] = {level: [*map(os.fsencode, prefixes)] for level, prefixes in given.items()}
        permissions |= {level: others.pop(level) for level in _FOR_BACKUPS}
        if requests is not None:
            permissions["requests_per_second"] = requests
        if expires is not None:
            permissions["expires"] = expires
        command(*arguments, permissions=permissions, **others)

    return with_permissions


@click.group(invoke_without_command=True)
@ExistingName(may_be_top=True).option(
    "--path",
    "path",
    ClusterAccess.act_as_admin,
    metavar="PATH",
    help="List only those who can read this file or folder.",
)
@JSON
@click.pass_obj
def users(cluster: ClusterAccess, path: bytes | None, as_json: bool) -> None:
    """List or manage users, their permissions and their secrets.

    PREFIX is a folder such as conf/, or '' for all files. 'conf*' covers every path that begins with conf, including
    conf2/x. The star is optional after one of - _ . :

    The permissions "anyone get" and "anyone list" come from bucket policies. Change them with an S3 client.

    You must be an admin of the affected files. Without --user, this signs in as the operator, which works on a server's
    own machine if you can read its files.
    """
    cluster.act_as_admin()
    if subcommand := click.get_current_context().invoked_subcommand:
        if path is not None:
            raise click.UsageError(f"--path only selects what is listed, so it can't be combined with {subcommand}")
        return
    with cluster.connected() as client:
        if path is None:
            _list_users(client, as_json=as_json)
        else:
            _list_readers(client, path, as_json=as_json)


def _list_users(client: Client, *, as_json: bool) -> None:
    listing = run(list_users(client.session))
    if is_terminal(sys.stdout) and not listing.users:
        click.echo("there are no users: everybody may do everything", err=True)
    _print(listing, as_json=as_json)


def _list_readers(client: Client, name: bytes, *, as_json: bool) -> None:
    listing = run(list_readers(client.session, name))
    _print(listing, as_json=as_json, with_secrets=False)
    if not run(rights_of(client.session))["is_admin"]:
        fail("this list has only the users that you manage: ask an admin of all files for the rest", Exit.PARTLY_DONE)


def _print(listing: UserListing, *, as_json: bool, with_secrets: bool = True) -> None:
    if as_json:
        for row in listing.as_json():
            print_json(**row)
    else:
        print_users(listing, with_secrets=with_secrets)


@users.command()
@click.argument("name")
@_permissions
@_CERTIFICATE
@_FROM
@click.pass_obj
def add(cluster: ClusterAccess, name: str, certificate: bool, file: str | None, permissions: dict[str, Any]) -> None:
    """Add a user, and print the token, which can't be shown again.

    The first user must be an admin of all files. From then on, every client has to sign in, unless you give
    permissions to the user "anyone".

    With --from, nothing is printed, and the command also succeeds if the user already exists with the same token and
    permissions.
    """
    chosen = _chosen_token(file, certificate=certificate)
    has_token = not certificate and name != _ANYONE
    with cluster.connected() as client:
        try:
            is_first = _check_first_user(client, name, permissions)
            cluster_version = _cluster_version(client) if is_first else 0
            token = client.users.add(name, has_token=has_token, token=chosen, **permissions)
        except BadRequestError as error:
            # Whoever has added the first user without signing in is denied the second time.
            if not chosen or error.reason not in (Reason.USER_EXISTS, Reason.NO_PERMISSION):
                raise
            if _exists_already(cluster, name, chosen, permissions):
                return
            if error.reason is Reason.USER_EXISTS:
                advice = "change these with quintet-fs users token and quintet-fs users change"
                fail(f"{error}, with another token or other permissions, or another expiry: {advice}")
            raise
        if token and chosen is None:
            print(token)
        if not is_first:  # After the first user, this connection has no rights.
            _tell_of_expiry(client, name, permissions.get("expires"))
    if is_first:
        _tell_of_first_user(cluster_version)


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


def _cluster_version(client: Client) -> int:
    return ServerStatus.parse(client.status()).cluster_version


def _tell_of_first_user(cluster_version: int) -> None:
    if cluster_version < FIRST_USER_SHUTS_OUT_SINCE:
        warn(_STILL_OPEN)
    elif is_terminal(sys.stderr):
        warn("from now on, every client has to sign in; to do that yourself, run quintet-fs login")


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

    Without --expires, the expiry stays. A time such as 90d applies only to a user who has no expiry yet.
    """
    if file == key_file == "-":
        raise click.UsageError("only one of --from and --key-from can read standard input; use a file for the other")
    chosen = _chosen_token(file, certificate=certificate)
    chosen_key = secret_of("--key-from", key_file)
    with cluster.connected() as client:
        is_first = _check_first_user(client, name, permissions)
        cluster_version = _cluster_version(client) if is_first else 0
        wanted = WantedUser(
            name,
            _as_stored(client, name, permissions),
            permissions.get("requests_per_second"),
            has_token=not certificate and name != _ANYONE,
            token=chosen,
            key=chosen_key,
            expiry=_expiry_in(permissions),
        )
        plan = run(plan_user(client.session, wanted, cluster.user))
        removed = run(removed_permissions(client.session, name, wanted.permissions)) if plan.commands else []
        for command in plan.commands:
            if is_first and plan.new_token and isinstance(command, SetKey):  # Only the new user is an admin now.
                with cluster.client_with((name, plan.new_token)) as admin:
                    run(admin.session.call(Proposal((command,))))
            else:
                run(client.session.call(Proposal((command,))))
    if is_terminal(sys.stderr):  # A script that names fewer permissions means just that.
        _tell_of_removed(name, removed)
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
        _tell_of_first_user(cluster_version)


def _expiry_in(permissions: dict[str, Any]) -> Expiry | None:
    return parse_expiry(permissions["expires"]) if "expires" in permissions else None


def _as_stored(client: Client, name: str, permissions: dict[str, Any]) -> tuple[Permission, ...]:
    prefixes = [permissions[level] for level in ("read", "write", "admin")]
    typed = requested_permissions(*prefixes, backup=permissions["backup"], backup_keys=permissions["backup_keys"])
    return run(explicit_permissions(client.session, name, typed))


def _exists_already(cluster: ClusterAccess, name: str, token: str, permissions: dict[str, Any]) -> bool:
    """Sign in as a user, and return whether it has these permissions and this expiry."""
    options = cluster.client_options()._replace(auth=(name, token))
    with suppress(DeniedError), Client(**options._asdict()) as client:
        wanted = _as_stored(client, name, permissions)
        if run(expiry_to_set(client.session, name, _expiry_in(permissions))) is not None:
            return False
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
    """Replace the permissions of a user, and list those that were removed. The token stays the same.

    With only --requests or --expires, the permissions stay too. To add or remove single ones, use "users grant".
    """
    if not any(permissions.values()) and not permissions.keys() & {"requests_per_second", "expires"}:
        raise click.UsageError("say what to change, with --read, --write, --admin, --backup, --requests or --expires")
    with cluster.connected() as client:
        warnings = []
        removed = []
        with suppress(BadRequestError, DeniedError, ValueError):  # The change itself reports these better.
            wanted = _as_stored(client, name, permissions)
            removed = run(removed_permissions(client.session, name, wanted))
            warnings = run(promotion_warnings(client.session, name, wanted))
        client.users.change(name, **permissions)
        if name != cluster.user:  # An expired caller can no longer ask.
            _tell_of_expiry(client, name, permissions.get("expires"))
    _tell_of_removed(name, removed)
    for warning in warnings:
        warn(f"warning: {warning}")


def _tell_of_removed(name: str, removed: list[Permission]) -> None:
    if removed:
        warn(f"removed from {name}: {' '.join(map(_as_option, removed))}")


def _tell_of_expiry(client: Client, name: str, typed: str | None) -> None:
    """Say what an expiry has come to, since a wrong year or unit locks the user out."""
    if typed is None or typed.lower() in ("now", "never"):
        return
    details = run(list_users(client.session)).secrets.get(name, {})
    if details.get("is_expired"):
        warn(f"warning: {name} has already expired, at {details['expires']}")
    elif details.get("expires") and is_terminal(sys.stderr):
        warn(f"{name} expires at {details['expires']}")


@users.command()
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@_prefixes("read", "read")
@_prefixes("write", "read and write")
@_prefixes("admin", "read and write, and manage the users of,")
@click.option("--remove", "is_removal", is_flag=True, help="Take these permissions away instead.")
@CHANGED_JSON
@click.pass_obj
def grant(
    cluster: ClusterAccess, /, names: tuple[str, ...], is_removal: bool, as_json: bool, **levels: tuple[str, ...]
) -> None:
    """Give users more permissions, and leave their others as they are. If nothing differs, nothing changes."""
    given = [levels[level.decode()] for level in LEVELS]
    if not any(given):
        raise click.UsageError("name the permissions, with --read, --write or --admin")
    with cluster.connected() as client:
        prefixes = [[*map(os.fsencode, each)] for each in given]
        typed = requested_permissions(*prefixes, backup=False, backup_keys=False)
        granted = run(grant_permissions(client.session, names, typed, is_removal=is_removal))
    if granted.exposed:
        why = (
            f"a folder admin may know the secrets of {', '.join(granted.exposed)}, whose new permissions reach further"
        )
        warn(f"warning: {why}: replace them with quintet-fs users token, and any key with quintet-fs users key")
    for name, permission in granted.remaining:
        warn(f"warning: {text_of(name)} still has access there through {_as_option(permission)}")
    if as_json:
        print_json(changed=granted.has_changed)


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

    You can replace your own token without being an admin.

    With --from, nothing is printed, and running the command again signs nobody out.
    """
    chosen = secret_of("--from", file)
    new = random_token() if chosen is None else chosen
    with cluster.connected() as client:
        try:
            client.users.new_token(name, token=new, keep_old_seconds=keep_old)
        except (KeyboardInterrupt, OutcomeUnknownError):
            if chosen is None:  # A lost token would lock its owner out.
                warn("it isn't known whether the token was replaced; if the old one no longer works, use this one")
                print(new)
            raise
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

    If you have a key, you can replace it without being an admin.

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
@click.option("--keys", "only_keys", is_flag=True, help="Leave the token valid, and revoke everything else.")
@click.option("--all", "all_users", is_flag=True, help="With --keys: do this for all users, and for the operator.")
@YES
@click.pass_obj
def revoke(cluster: ClusterAccess, name: str | None, only_keys: bool, all_users: bool, yes: bool) -> None:
    """Revoke a user's token, S3 key, share links, overlapping secrets and join tokens.

    The permissions stay, so "users token" lets the user back in.
    """
    if all_users is (name is not None) or name == "*":
        raise click.UsageError("name a user, or use --all --keys")
    if all_users and not only_keys:
        raise click.UsageError("--all needs --keys, because nobody could sign in if all tokens were revoked")
    with cluster.connected() as client:
        if name is None:
            run(client.session.call(Proposal((RevokeSecrets(b""),))))
            return
        rights = run(rights_of(client.session))
        is_own = not only_keys and name == rights.get("user", cluster.user)
        if is_own and rights["admin"]:  # Others are about to be denied.
            loss = "this revokes your own token, so another admin or the operator has to let you back in"
            remedy = (
                f"to stay signed in, run quintet-fs users token {shlex.quote(name)} and then repeat this with --keys"
            )
            confirm_loss(loss, "Revoke it?", yes=yes, remedy=remedy)
        run(revoke_secrets(client.session, name, with_token=not only_keys, is_own=is_own))
    if not only_keys:
        warn(
            f"the token of {name} and all other secrets are revoked, but a client certificate would still work; "
            f"quintet-fs users token {shlex.quote(name)} lets the user back in"
        )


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
    listing = run(list_users(client.session))
    is_listed = any(user.name == name for user in listing.users)
    try:
        client.users.remove(name)
    except BadRequestError as error:
        # The list also works between installing this release and restarting the server, when errors have no codes.
        if if_exists and not is_listed and not isinstance(error, DeniedError):
            return False
        raise
    if name == _ANYONE:
        _warn_of_public_files(listing)
    if others := listing.secrets_set_by(name):
        advice = "replace them with quintet-fs users token and quintet-fs users key"
        warn(f"warning: {name} has set the current secrets of {', '.join(others)}, and may still know them: {advice}")
    return is_listed


def _warn_of_public_files(listing: UserListing) -> None:
    """Warn that buckets' policies, although listed under anyone, stay when that user is removed."""
    by_bucket: dict[bytes, set[str]] = {}
    for level, prefix in listing.public:
        by_bucket.setdefault(bucket_of(prefix), set()).add(shown_public(level, prefix))
    for prefixes in by_bucket.values():
        others = f", like {len(prefixes) - 1:,} more in that bucket," if len(prefixes) > 1 else ""
        warn(f"warning: {min(prefixes)} stays public{others} until you delete its bucket's policy with an S3 client")
