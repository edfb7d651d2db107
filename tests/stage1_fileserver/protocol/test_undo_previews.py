"""The request and the reply of ``preview-undo``."""

from fileserver.model.answers import UndoPage
from fileserver.model.keeping.undo import Reversal, UndoScope, UndoVerdict
from fileserver.model.queries import PreviewUndo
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
        Reversal(b"c"),
    ]
    scope = UndoScope(3, 2, (b"d/",), (b"anna",))
    pages = iter([UndoPage(reversals), UndoPage(()), UndoPage((), scope)])
    parser = ReplyParser()
    parser.feed(b"".join(piece for pieces in encode_stream(PreviewUndo(3), pages) for piece in pieces))
    assert parser.next_item() == UndoPage(reversals, scope)
    assert isinstance(parser.next_item(), End)
