"""``bin/fs quota``: show and change quotas."""

from __future__ import annotations

import os
import sys

import attrs
import click

from fileserver.cli.fs_commands.admin.prefixes import shown_prefix
from fileserver.cli.fs_commands.arguments import SettingPrefix
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.terminal import is_terminal
from fileserver.cli.units import Count, Size
from fileserver.client import BadRequestError, Client
from fileserver.client.access.own_rights import rights_of
from fileserver.client.access.users import Quota
from fileserver.client.arguments import encode_prefix
from fileserver.client.explicit_prefixes import explicit_prefix, prefix_to_remove
from fileserver.client.session import run


@click.command()
@SettingPrefix().argument("prefix", ClusterAccess.act_as_admin, required=False)
@click.option("--bytes", "size", type=Size(), help="Maximum total size, such as 10GiB; 0 means unlimited.")
@click.option("--files", type=Count(), metavar="N", help="Maximum number of files, such as 10k; 0 means unlimited.")
@click.option("--none", "is_none", is_flag=True, help="Remove the quota.")
@JSON
@click.pass_obj
def quota(
    cluster: ClusterAccess, prefix: str | None, size: int | None, files: int | None, is_none: bool, as_json: bool
) -> None:
    """Set a quota for the files under PREFIX, or list all quotas.

    A quota limits the total of all files whose names begin with PREFIX. Each line of the list shows the prefix, the
    bytes used and allowed, and the files used and allowed. A limit of 0 means unlimited. Omitted limits are unchanged.
    Kept versions count like files; keep shows their share.

    PREFIX must be empty, or end in one of / - _ . : *
    """
    has_limit = size is not None or files is not None
    if prefix is None and (has_limit or is_none):
        raise click.UsageError("name the quota's PREFIX, such as logs/, or '' for all files")
    if prefix is not None and has_limit == is_none:
        raise click.UsageError("say what the quota is, with --bytes or --files, or remove it with only --none")
    cluster.act_as_admin()
    with cluster.connected() as client:
        if prefix is None:
            for each in client.users.quotas():
                if as_json:
                    print_json(**attrs.asdict(each))
                    continue
                print(shown_prefix(each.prefix), _usage(each))
            return
        changed = _change_quota(client, encode_prefix(os.fsencode(prefix)), size, files, removes=is_none)
    if as_json:
        print_json(changed=changed)


def _usage(quota: Quota) -> str:
    """Return a quota's numbers. Scripts parse them, so only a terminal gets labels."""
    if not is_terminal(sys.stdout):
        return f"{quota.used_bytes} {quota.bytes_max} {quota.used_files} {quota.files_max}"
    bytes_max, files_max = (f"{limit:,}" if limit else "unlimited" for limit in (quota.bytes_max, quota.files_max))
    return f"{quota.used_bytes:,} of {bytes_max} bytes, {quota.used_files:,} of {files_max} files"


def _change_quota(client: Client, typed: bytes, size: int | None, files: int | None, *, removes: bool) -> bool:
    """Set or remove a quota, and return whether that was a change."""
    quotas = {each.prefix: each for each in client.users.quotas()}
    old = quotas.get(prefix_to_remove(typed, quotas) if removes else explicit_prefix(typed, quotas))
    old_size, old_files = (old.bytes_max, old.files_max) if old else (0, 0)
    if size is None:
        size = old_size
    if files is None:
        files = old_files
    if removes:
        size = files = 0
    elif not (size or files):
        raise BadRequestError("a quota needs a limit; remove it with --none")
    is_same = (size, files) == (old_size, old_files)
    if is_same and run(rights_of(client.session))["is_admin"]:  # Others are denied below.
        return False
    client.users.set_quota(typed, bytes_max=size, files_max=files)
    return True
