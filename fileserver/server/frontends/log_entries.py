"""Describe a request of the line protocol or of memcached for the logs, without its content or its secrets."""

from __future__ import annotations

import re
from typing import Final

from fileserver.host.logs.accessed_files import AccessedFiles
from fileserver.host.logs.request_log import AnsweredRequest
from fileserver.host.monitoring.traffic import Who
from fileserver.model.commands import Proposal
from fileserver.model.queries import GetProgress, ReadEntry, ReadMany, SignIn
from fileserver.server.frontends.memcached.calls import Lookup
from fileserver.server.frontends.output import Reply
from fileserver.server.service.accounting.activity import subject_of

_match_error: Final = re.compile(rb"ERR_[A-Z_]+|(?:SERVER_|CLIENT_)?ERROR").match
_match_entry: Final = re.compile(rb"ENTRY \d+ \S+ \d+ (\S+)\r\n").match


def entry_for(who: Who, request: object, reply: Reply, waited_us: int) -> AnsweredRequest:
    """Return the entry for a request. Of the reply, only the word for an error is used, and the size."""
    pieces = (reply,) if isinstance(reply, bytes) else reply
    error = _match_error(pieces[0]) if pieces and isinstance(pieces[0], bytes) else None
    outcome = error[0].decode() if error else "OK"
    if isinstance(request, Proposal):
        title = "Transaction" if request.is_transaction else type(request.commands[0]).__name__
        return AnsweredRequest(who, title, subject_of(request) or b"", outcome, request.content_bytes, waited_us)
    # People swap the user and the token. A wrong token is answered late, also that of a memcached client.
    is_sign_in = isinstance(request, SignIn) or hasattr(request, "proposals")
    path = b"" if is_sign_in else subject_of(request) or b""
    waits = isinstance(request, GetProgress) or (is_sign_in and error is not None)
    return AnsweredRequest(who, type(request).__name__, path, outcome, sum(map(len, pieces)), waited_us, waits)


def files_in(request: object, reply: Reply) -> AccessedFiles:
    """Return the files that a request accesses, or would have if it was refused."""
    files = AccessedFiles()
    files.add(ReadMany(request.names) if isinstance(request, Lookup) else request)
    if isinstance(request, ReadEntry):
        head = reply if isinstance(reply, bytes) else reply[0]
        if isinstance(head, bytes) and (entry := _match_entry(head)):
            files.names[entry[1]] = None
    return files
