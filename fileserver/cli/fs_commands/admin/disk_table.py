"""``bin/fs status --disk``: what takes the space in each server's directory."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from fileserver.cli.terminal import visible
from fileserver.cli.units import short_size
from fileserver.client import Client, ClientError
from fileserver.client.operating.members import Members
from fileserver.client.operating.survey import Row
from fileserver.client.session import status_in
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import GetStatus
from raftnode.network.tls.files import TlsFiles

POLL_SECONDS: Final = 0.1
_YES_OR_NO: Final = {True: "yes", False: "no", None: "-"}


def with_directory(client: Client, server: ServerStatus, seconds: float) -> ServerStatus:
    """Return a server's status with a new survey of its directory, or with an earlier one if that takes too long."""
    began_at = time.monotonic()
    with Members(client, server) as members:
        while True:
            waited_seconds = time.monotonic() - began_at
            status = status_in(members.call(server.id, GetStatus(with_directory=True)))
            is_new = status.directory and status.directory["age_seconds"] <= waited_seconds
            if is_new or "directory" not in status.json or waited_seconds >= seconds:
                return status
            time.sleep(POLL_SECONDS)


def disk_table(rows: Sequence[Row], tls: TlsFiles | None, seconds: float) -> Iterator[str]:
    """Ask the servers that have answered, and yield a line for each."""

    def ask(row: Row) -> Mapping[str, Any] | str:
        assert not isinstance(row.status, str), "the server has answered"
        try:
            client = Client([row.via or row.address], timeout_seconds=seconds, tls=tls)
            status = with_directory(client, row.status, seconds)
        except ClientError as error:
            return str(error)
        if "directory" not in status.json:
            return "it has no directory"
        return status.directory or "it is still measuring: try again, or raise --timeout"

    answering = [row for row in rows if row.answers]
    with ThreadPoolExecutor(max(len(answering), 1)) as threads:
        surveys = [*threads.map(ask, answering)]
    parts: dict[str, int] = next((survey["bytes"] for survey in surveys if not isinstance(survey, str)), {})
    declaring = [row for row in answering if isinstance(row.status, ServerStatus) and row.status.encrypted_disks]
    titles = [*parts, "total"]
    if declaring:
        titles += ["encrypted_disks", "dm-crypt"]
    yield _line("id", titles)
    for row, survey in zip(answering, surveys, strict=True):
        server_id = str(row.server_id or "-")
        if isinstance(survey, str):
            yield f"{_line(server_id, [])}  {visible(survey)}"
            continue
        sizes = [*(survey["bytes"].get(part, 0) for part in parts), sum(survey["bytes"].values())]
        age = f"  ({survey['age_seconds']:.0f} s ago)" if survey["age_seconds"] > seconds else ""
        cells = [*map(short_size, sizes)]
        if declaring:
            cells += [_YES_OR_NO[row in declaring], _YES_OR_NO[survey.get("dm_crypt")]]
        yield _line(server_id, cells, titles) + age


def _line(server_id: str, cells: Sequence[str], titles: Sequence[str] = ()) -> str:
    columns = (cell.rjust(max(len(title), 5)) for cell, title in zip(cells, titles or cells, strict=True))
    return visible("  ".join([server_id.rjust(2), *columns]))
