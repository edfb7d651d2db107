"""The part of ``bin/fs keep`` that shows and sets the safety net."""

from __future__ import annotations

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.admin.rule_changes import counted
from fileserver.cli.fs_commands.confirmation import confirm_loss
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.json_output import print_json
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.commands import Proposal, SetNet
from fileserver.model.health.status import NetStatus, ServerStatus
from fileserver.model.keeping.kept import AGE_US_MAX, DAY_US


def show_net(client: Client) -> None:
    """Say what the net holds. This goes to stderr, because scripts read each line of the output as a rule."""
    net = ServerStatus.parse(client.status()).safety_net
    if net is not None and net.days:
        warn(_describe(net))


def _describe(net: NetStatus) -> str:
    if not net.since:
        return (
            f"the safety net would keep other versions for {net.days:g} days, but holds nothing, because a server's "
            "disk is about three quarters full or more; quintet-fs status --disk shows which"
        )
    held = f"holds {counted(net.versions, 'version')}, {net.bytes} bytes"
    reach = f"back to {net.since}"
    if net.complete_since != net.since:
        reach += f", but in some folders only to {net.complete_since}"
    return f"the safety net keeps other versions for {net.days:g} days, as space permits; it {held}, {reach}"


def set_net_days(cluster: ClusterAccess, days: float, *, yes: bool, is_dry_run: bool, as_json: bool) -> None:
    """Change how long the net keeps versions, and ask first if that can remove any."""
    if not 0 <= days <= AGE_US_MAX // DAY_US:
        raise click.UsageError(f"--net-days must be from 0 to {AGE_US_MAX // DAY_US}, not {days:g}")
    age_us = max(round(days * DAY_US), 1) if days else 0
    cluster.act_as_admin()
    with cluster.connected() as client:
        net = ServerStatus.parse(client.status()).safety_net or NetStatus()
        old_age_us = round(net.days * DAY_US)
        if net.versions and age_us < old_age_us:
            which = f"those older than {days:g} days among " if days else ""
            loss = f"this removes {which}the {counted(net.versions, 'version')} in the safety net for good"
            confirm_loss(loss, "Continue?", yes=yes, is_dry_run=is_dry_run)
        if not is_dry_run:
            run(client.session.call(Proposal((SetNet(age_us),))))
    if as_json:
        print_json(changed=age_us != old_age_us)
