"""The request and the reply of ``preview-undo``, and the reply of ``changes``."""

import pytest

from fileserver.model.answers import ChangePage, UndoPage
from fileserver.model.events import EventKind
from fileserver.model.keeping.kept import Instant
from fileserver.model.keeping.undo import ListedChange, ListScope, Reversal, UndoScope, UndoVerdict
from fileserver.model.queries import ListChanges, PreviewUndo
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.replies import encode_stream
from fileserver.protocol.reply_parser import End, ReplyParser


def test_an_author_needs_its_equals_sign():
    parser = RequestParser()
    parser.feed(b"preview-undo 1 0 9 0 0 =anna a/\r\npreview-undo 1 0 9 0 0 anna a/\r\n")
    query, refusal = parser.next_requests(2)
    assert query == PreviewUndo(1, until=9, by=b"anna", name=b"a/")
    assert "a name after =" in str(refusal)


def test_a_preview_survives_the_round_trip():
    reversals = [
        Reversal(b"a%20\xc3\xa9", UndoVerdict.CHANGED, authors=(b"", b"anna"), sources=(b"b",)),
        Reversal(b"c", assumed_copies=((3, 1, 2),)),
    ]
    scope = UndoScope(3, 2, (b"d/",), (b"anna",))
    pages = iter([UndoPage(reversals), UndoPage(()), UndoPage((), scope)])
    parser = ReplyParser()
    parser.feed(b"".join(piece for pieces in encode_stream(PreviewUndo(3), pages) for piece in pieces))
    assert parser.next_item() == UndoPage(reversals, scope)
    assert isinstance(parser.next_item(), End)


def test_a_list_of_changes_survives_the_round_trip():
    changes = [
        ListedChange(1, EventKind.APPEND, b"scope", 3, 4, b"anna", 5),
        ListedChange(2, EventKind.WRITE, b"a", 0, 0, b"", 6, b"-"),
        ListedChange(3, EventKind.DELETE, b"-", 0, 0, b"", 6, b""),
    ]
    scope = ListScope(4, 9, Instant(1, 5))
    parser = ReplyParser()
    pages = iter([ChangePage(changes), ChangePage((), scope)])
    parser.feed(b"".join(piece for pieces in encode_stream(ListChanges(), pages) for piece in pieces))
    assert parser.next_item() == ChangePage(changes, scope)


def test_a_malformed_change_is_refused():
    parser = ReplyParser()
    parser.feed(b"CHANGES 8\r\n1 write\n\r\n")
    with pytest.raises(ValueError, match="malformed line"):
        parser.next_item()
