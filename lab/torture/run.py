"""One run: real servers, clients and faults, and a check that nothing was lost.

1. Start the servers in their environment, and wait for a leader.
2. Clients send requests through all servers and record the history, while faults happen as planned. Every third
   client uses S3 and one uses HTTP, on the same files as the others. A server that ends by itself is a finding.
3. Heal everything. The servers must agree on the leader, the applied index and the state. Then read every file once
   more through both ports of every server, as part of the history.
4. Check the history with `lab.linearizability`. If an acknowledged change was lost or made twice, no order
   of the operations on that file explains the replies.

A run is good if the report has no findings. Findings are a violation, a history that couldn't be decided, a fault that
failed, too few operations, and a server that ended, differs from the others or logged a traceback.
"""

from __future__ import annotations

import signal
from collections.abc import Collection, Iterator
from functools import partial
from pathlib import Path
from typing import Protocol

import attrs
import trio

from fileserver.config import Address
from fileserver.local_cluster.launcher import READY_SECONDS, NotReady
from lab.linearizability import checker
from lab.linearizability.history import GetObject, Read
from lab.linearizability.history_json import dump_operation
from lab.torture.clients import BACK_OFF_SECONDS, Client, Pacer, Record, S3Connection, connect
from lab.torture.environment import Environment
from lab.torture.http_client import RepeatingClient
from lab.torture.injection import (
    bandwidth_faults,
    content_faults,
    disk_faults,
    network_faults,
    process_faults,
)
from lab.torture.injection.faults import FaultInjector, Injection, Run
from lab.torture.injection.plan import FaultKind, Plan
from lab.torture.injection.schedule import STALL_SECONDS, Schedule
from lab.torture.report import Load, Report
from lab.torture.s3_wire import S3Wire
from lab.torture.servers import Servers
from lab.torture.workload import BUCKET, Workload

AGREEMENT_SECONDS = 90.0
"""How long the servers may take to agree after the last fault. It allows for the longest pause between two attempts to
connect, for a snapshot, and for few CPUs.
"""
LATE_SLACK_US = 10**13
"""How late a file may expire: there is no limit, because cluster time stands still without a majority."""
WATCH_SECONDS = 0.2
S3_CLIENT_EVERY = 3
HTTP_CLIENT = 3
"""The number of the client that uses HTTP, if the servers take idempotency keys."""
INJECTIONS: dict[FaultKind, Injection] = {
    FaultKind.KILL: process_faults.kill,
    FaultKind.PAUSE: process_faults.pause,
    FaultKind.RESTART: process_faults.restart,
    FaultKind.CLOCK: process_faults.clock,
    FaultKind.SLOW_FLUSH: process_faults.slow_flush,
    FaultKind.PARTITION: network_faults.partition,
    FaultKind.DELAY: network_faults.delay,
    FaultKind.BANDWIDTH: bandwidth_faults.bandwidth,
    FaultKind.DISK_FULL: disk_faults.disk_full,
    FaultKind.CORRUPTION: disk_faults.corruption,
    FaultKind.CONTENT_ROT: content_faults.content_rot,
}


@attrs.frozen(slots=True, kw_only=True)
class Options:
    """The options of a run."""

    plan: Plan
    clients: int = 10
    rate: float = 450.0
    """The number of operations per second to aim at."""
    rate_min: float = 300.0
    stretch: bool = False
    """Whether faults wait for the operations that `rate_min` demands, which then counts per second of the plan."""


class Watcher(Protocol):
    """Shows the progress to people."""

    def phase(self, text: str) -> None:
        """The next phase begins."""
        ...

    def progress(self, run: Run, record: Record, leader: int | None) -> None:
        """Some time has passed."""
        ...


async def torture(options: Options, environment: Environment, watcher: Watcher) -> Report:
    """Do one run. Everything that it has started has ended when it returns or raises an error.

    Raises:
        NotReady: the cluster didn't start.
    """
    servers = environment.servers
    record = Record()
    s3 = S3Wire()
    problems: list[str] = []
    async with trio.open_nursery() as nursery:
        await nursery.start(environment.network.run)
        try:
            watcher.phase("starting")
            servers.launch(*servers.ids)
            await servers.until_agreed(READY_SECONDS)
            await _until_s3_answers(servers)
            run = Run(servers, environment.network, environment.disks, trio.current_time())
            workload = Workload(options.plan.seed)
            watcher.phase("faults")
            await _under_faults(options, run, record, workload, s3, problems, watcher)
            load = Load(run.now_us() / 1e6, record.answered, dict(record.by_server))
            problems += [
                f"server {server} answered nothing"
                for position, server in enumerate(servers.ids)
                if not record.by_server[position]
            ]
            watcher.phase("agreeing")
            state_hash = await _agree(servers, problems)
            watcher.phase("reading back")
            await _read_back(servers, record, workload.names, s3, problems)
            await _stop(servers, problems)
        finally:
            servers.close()
        nursery.cancel_scope.cancel()
    problems += [f"invalid reply: {each}" for each in record.bad_replies]
    problems += _tracebacks(servers)
    watcher.phase("judging")
    began_at = trio.current_time()
    judgement = await trio.to_thread.run_sync(partial(checker.check, record.operations, late_slack_us=LATE_SLACK_US))
    return Report(
        plan=options.plan,
        record=record,
        fault_results=tuple(run.fault_results),
        skipped=environment.skipped,
        problems=tuple(problems),
        judgement=judgement,
        judged_in_seconds=trio.current_time() - began_at,
        load=load,
        rate_min=0 if options.stretch else options.rate_min,  # The schedule has waited for the load, or given up.
        state_hash=state_hash,
    )


async def _until_s3_answers(servers: Servers) -> None:
    """Create the bucket through every server, which starts its gateway process. Raises NotReady."""
    for server in servers.ids:
        with trio.move_on_after(READY_SECONDS) as waiting:
            while not await _create_bucket(servers.config.server(server).addresses["s3"]):  # noqa: ASYNC110
                await trio.sleep(BACK_OFF_SECONDS)
        if waiting.cancelled_caught:
            raise NotReady(f"the S3 port of server {server} doesn't answer within {READY_SECONDS:.0f} s")


async def _create_bucket(address: Address) -> bool:
    stream = await connect(address)
    if stream is None:
        return False
    async with stream:
        return await S3Connection(stream, S3Wire()).create_bucket(BUCKET)


async def _under_faults(
    options: Options, run: Run, record: Record, workload: Workload, s3: S3Wire, problems: list[str], watcher: Watcher
) -> None:
    """Let clients work while the plan is executed, until the time is over and everything is healed."""
    is_over = False
    addresses = run.servers.addresses
    s3_addresses = [run.servers.config.server(server).addresses["s3"] for server in run.servers.ids]
    http_addresses = [run.servers.config.server(server).addresses["http"] for server in run.servers.ids]
    pacer = Pacer(options.rate)
    schedule = Schedule(run.started_at, lambda: record.answered, options.rate_min if options.stretch else 0)
    async with trio.open_nursery() as watching:
        watching.start_soon(_watch, run, record, problems, watcher)
        # Clients aren't cancelled: a change that was sent but isn't in the history would look like a bug.
        async with trio.open_nursery() as working:
            for number in range(options.clients):
                client: Client | RepeatingClient
                if number % S3_CLIENT_EVERY == S3_CLIENT_EVERY - 1:
                    client = Client(record, s3_addresses, number, s3)
                elif number == HTTP_CLIENT:
                    client = RepeatingClient(record, http_addresses, f"http {options.plan.seed}")
                else:
                    client = Client(record, addresses, number)
                working.start_soon(client.work, workload, pacer, lambda: is_over)
            await FaultInjector(run, options.plan, INJECTIONS).run(schedule)
            await schedule.until(options.plan.duration_us)
            is_over = True
        watching.cancel_scope.cancel()
    if schedule.has_given_up:
        problems.append(f"no request was answered for {STALL_SECONDS:.0f} s")
    problems += run.servers.deaths()


async def _watch(run: Run, record: Record, problems: list[str], watcher: Watcher) -> None:
    """Report the progress, and find servers that have ended by themselves."""
    while True:
        problems += run.servers.deaths()
        watcher.progress(run, record, await run.servers.current_leader())
        await trio.sleep(WATCH_SECONDS)


async def _agree(servers: Servers, problems: list[str]) -> str:
    """Wait until all servers have the same state and return its hash; otherwise, add a problem and return ""."""
    try:
        statuses = await servers.until_agreed(AGREEMENT_SECONDS)
    except NotReady as error:
        problems.append(str(error))
        return ""
    for key in ("state_hash", "version", "files", "bytes"):
        values = {server: status[key] for server, status in statuses.items()}
        if len(set(values.values())) > 1:
            problems.append(f"the servers have applied the same entries but differ in {key}: {values}")
            return ""
    return str(statuses[servers.ids[0]]["state_hash"])


async def _read_back(servers: Servers, record: Record, names: Collection[str], s3: S3Wire, problems: list[str]) -> None:
    """Read every file through both ports of every server, as part of the history."""

    async def read_all(server: int, address: Address, wire: S3Wire | None) -> None:
        client = Client(record, [address], 0, wire)
        stream = await connect(address)
        if stream is None:
            problems.append(f"server {server} doesn't accept a connection at {address} at the end")
            return
        async with stream:
            connection = client.connection(stream)
            for name in names:
                operation = await client.perform(connection, name, Read() if wire is None else GetObject())
                if operation.outcome is None:
                    problems.append(f"server {server} doesn't answer a read of {name} at {address} at the end")
                    return

    try:
        await _until_s3_answers(servers)
    except NotReady as error:
        problems.append(str(error))
    async with trio.open_nursery() as nursery:
        for server in servers.ids:
            nursery.start_soon(read_all, server, servers.config.server(server).client, None)
            nursery.start_soon(read_all, server, servers.config.server(server).addresses["s3"], s3)


async def _stop(servers: Servers, problems: list[str]) -> None:
    """Stop every server. They must exit cleanly."""
    statuses = {server: (await servers.end((server,), signal.SIGTERM))[0] for server in servers.running}
    problems += [
        f"server {server} ended with {status} when asked to stop" for server, status in statuses.items() if status
    ]


def _tracebacks(servers: Servers) -> Iterator[str]:
    for server in servers.ids:
        for text in (servers.log(server), servers.printed(server)):
            if "Traceback" in text:
                begin = text.index("Traceback")
                yield f"server {server} logged a traceback: {text[max(0, begin - 300) : begin + 3000]}"


def keep(report: Report, servers: Servers, directory: Path) -> None:
    """Write everything that helps to understand a run into a directory: the history, the plan, the results, all logs.

    Raises:
        OSError: the directory can't be written to.
    """
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "history.jsonl").open("w") as file:
        file.writelines(f"{dump_operation(each)}\n" for each in report.record.operations)
    (directory / "plan.txt").write_text("".join(f"{fault}\n" for fault in report.plan.faults))
    (directory / "faults.txt").write_text("".join(f"{each}\n" for each in report.fault_results))
    (directory / "findings.txt").write_text("".join(f"{each}\n" for each in report.findings()))
    for server in servers.ids:
        (directory / f"server-{server}.log").write_text(servers.log(server))
        (directory / f"server-{server}.output").write_text(servers.printed(server))
