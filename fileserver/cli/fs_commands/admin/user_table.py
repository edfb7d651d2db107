"""What ``bin/fs users`` prints: a line for each permission, limit and secret."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any

from fileserver.cli.fs_commands.admin.prefixes import shown_prefix, visible_name
from fileserver.cli.terminal import one_line
from fileserver.client.access.user_listing import UserListing
from fileserver.client.access.users import User
from fileserver.model.access.users import ANYONE


def shown_public(level: str, prefix: bytes) -> str:
    """Return what a bucket policy has made public, which is a single file or a prefix."""
    return visible_name(prefix) if level == "get-file" else shown_prefix(prefix)


def print_users(listing: UserListing, *, with_secrets: bool = True) -> None:
    """Print the users, and then the permissions that bucket policies grant."""
    for user in listing.users:
        name = one_line(user.name, sys.stdout)
        details = listing.secrets.get(user.name, {})
        _print_permissions(name, user)
        if expires := details.get("expires"):
            print(name, "expired" if details["is_expired"] else "expires", expires)
        if with_secrets and user.requests_per_second:
            print(name, "requests", user.requests_per_second)
        if with_secrets and details:
            _print_secrets(name, details, has_token=user.has_token)
    for level, prefix in listing.public:
        print(ANYONE.decode(), level, shown_public(level, prefix))


def _print_permissions(name: str, user: User) -> None:
    for level, prefixes in (("read", user.read), ("write", user.write), ("admin", user.admin)):
        for prefix in prefixes:
            print(name, level, shown_prefix(prefix))
    if user.backup:
        print(name, "backup-keys" if user.backup_keys else "backup")


def _print_secrets(name: str, details: Mapping[str, Any], *, has_token: bool) -> None:
    if has_token:
        _print_secret(name, "token", details)
    if details["has_key"]:
        _print_secret(name, "key", details)
    for old in details["old_secrets"]:
        print(name, f"old-{old['kind']}", "set", old["set"] or "unknown", "ends", old["ends"])
    if tokens := details["join_tokens"]:
        date = tokens["made_after"]
        condition = f" if made after {date}" if date else ""
        print(name, f"join-tokens may be valid{condition}")


def _print_secret(name: str, kind: str, details: Mapping[str, Any]) -> None:
    print(name, kind, "set", details[f"{kind}_set"] or "unknown")
    if setter := details.get(f"{kind}_set_by"):
        print(name, f"{kind}-set-by", one_line(setter, sys.stdout))
    if used := details.get(f"{kind}_used"):
        print(name, f"{kind}-used", used)
