"""A client that makes multipart uploads, as the S3 port does. Several of them compete for the same uploads."""

from __future__ import annotations

from fileserver.model.commands import RequestId
from fileserver.model.errors import Denied, Gone, Invalid, NotFound, Reason, WrongVersion
from lab.replies import Reply
from lab.simulation.checks.model_state import UploadState
from lab.simulation.checks.mounts import CELL_BYTES
from lab.simulation.checks.requests import Violation, bytes_in
from lab.simulation.clients.line_client import gives_reason
from lab.simulation.clients.scripted_client import Script, ScriptedClient

NAMES = (b"file-0/parts", b"file-1", b"file-1/parts")
"""Other clients use these files and folders too, and the last two may have a quota."""
IDS = (b"one", b"two")
PARTS = 3


class UploadingClient(ScriptedClient):
    """Sends one request for an upload at a time, and compares each reply with the model."""

    _count = 0

    def _script(self) -> Script[None]:
        rng = self._rng
        load = self._environment.load
        uploads = self._environment.consistency.model.uploads
        self._count += 1
        names = NAMES + load.contested[::2]
        key = rng.choice([*uploads]) if uploads and rng.random() < 0.8 else (rng.choice(names), rng.choice(IDS))
        is_mounted = key[0].startswith(load.names.mounted)
        upload = b"%b %b" % key
        known = uploads.get(key, UploadState())
        content = b""
        number = rng.randint(1, PARTS)
        match rng.choices(("begin", "part", "copy", "complete", "abort", "list"), (1, 8, 2, 3, 1, 3))[0]:
            case "list":
                yield from self._list_parts(key)
                return
            case kind if kind == "begin" or (key not in uploads and rng.random() < 0.8):
                request = b"upload-begin " + upload
            case "part" if is_mounted:
                content = b"%b%06x+" % (self._name[-1:].encode(), self._count)  # One cell.
                request = b"upload-part %b %d" % (upload, number)
            case "copy" if is_mounted:
                source = rng.choice(load.names.mounted_files)
                request = b"upload-copy %b * 0 %d %b %d" % (source, CELL_BYTES, upload, number)
            case "part":
                content = b"%b.%d;" % (self._name.encode(), self._count)
                content += rng.randbytes(150_000) if rng.random() < load.big else b""
                if load.medium and rng.random() < load.medium:
                    content += rng.randbytes(5000)
                request = b"upload-part %b %d" % (upload, number)
            case "copy":
                scale = rng.choice((1, 30_000)) if load.big else 1
                start = rng.randrange(3 * scale)
                length = rng.randrange(9 * scale)
                request = b"upload-copy file-0 * %d %d %b %d" % (start, length, upload, number)
            case "complete":
                content = b" ".join(b"%d" % each for each in sorted(known.parts) if rng.random() < 0.8) or b"1"
                request = b"upload-complete %b %d" % (upload, max(known.revision - (rng.random() < 0.2), 0))
            case _:
                request = b"upload-abort " + upload
        yield from self._change(request + (b" %d\r\n%b\r\n" % (len(content), content) if content else b"\r\n"), content)

    def _change(self, request: bytes, content: bytes) -> Script[None]:
        environment = self._environment
        rng = self._rng
        cluster = self._environment.cluster
        once = RequestId(b"%b/%d" % (self._name.encode(), self._count), 1)
        numbered = b"once %b 1 " % once.client
        if request.startswith((b"upload-begin", b"upload-complete")) and rng.random() < 0.5:
            check = rng.choice((b"check-some file-", b"check-some file-1/", b"check-none file-0/"))
            reply = yield from self._ask(b"begin\r\n%b\r\n%b%bcommit\r\n" % (check, request, numbered), 4)
        else:
            reply = yield from self._ask(numbered + request)
        if reply is None or cluster is not environment.cluster:
            return
        applied = environment.consistency.scripted_changes.get(once)
        if applied is None:
            is_too_large = len(content) > min(environment.consistency.max_file_bytes)
            if not (is_too_large and reply.word == b"ERR_CMD_ERR"):
                raise Violation(f"{reply.line!r} for {request[:80]!r}, which isn't in the log")
            self._disconnect()  # A refused content may close the connection.
            return
        if not tells(reply, applied.result) or bytes_in(*applied.proposal.commands) != content:
            raise Violation(f"{reply.line!r} for {request[:80]!r}, but the log has {applied}")
        environment.consistency.saw_index(applied.index)

    def _list_parts(self, key: tuple[bytes, bytes]) -> Script[None]:
        consistency = self._environment.consistency
        cluster = self._environment.cluster
        known_index = consistency.known_index
        reply = yield from self._ask(b"parts %b %b %d\r\n" % (*key, PARTS))
        if reply is None or cluster is not self._environment.cluster:
            return
        shown: object = None if gives_reason(reply, Reason.NO_UPLOAD) else reply.line
        if reply.word == b"PARTS":
            shown = [tuple(map(int, line.split(b" ")[:3])) for line in reply.content.splitlines()[1:]]
        for index, uploads in consistency.model.uploads_since(known_index):
            if shown == (uploads[key].listed() if key in uploads else None):
                consistency.saw_index(index)
                return
        raise Violation(f"not true at any index since {known_index}: the upload {key} has the parts {shown}")


def tells(reply: Reply, result: object) -> bool:
    """Return whether a reply says this result."""
    match result:
        case int():
            return reply.line in (b"OK %d" % result, *(() if result else (b"OK",)))
        case WrongVersion(version):
            return reply.word == b"ERR_VERSION" and int(reply.fields[0]) == version
        case Gone(oldest):
            return reply.line == b"ERR_GONE %d" % oldest
        case Invalid(reason):
            return gives_reason(reply, reason)
    return (reply.word, type(result)) in ((b"ERR_FILE_NOT_FOUND", NotFound), (b"ERR_DENIED", Denied))
