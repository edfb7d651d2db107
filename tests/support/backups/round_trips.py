"""Takes a backup in memory, and lists what restoring it has to preserve."""

from __future__ import annotations

from io import BytesIO

from fileserver.backup.archive import ArchiveWriter
from fileserver.client import Client
from fileserver.client.session import rule_set_in, run, versions_in
from fileserver.model.queries import ListAllVersions, ListRules


def everything(client: Client) -> tuple:
    versions = versions_in(run(client.session.call(ListAllVersions(100))))
    contents = [client.read(it.name, version=it.file.version) for it in versions if not it.is_deletion]
    return versions, contents, rule_set_in(run(client.session.call(ListRules())))


def backup(data: bytes, *, has_details: bool = False) -> BytesIO:
    file = BytesIO()
    archive = ArchiveWriter(file, 2 if has_details else 1)
    archive.write(data)
    archive.finish()
    file.seek(0)
    return file
