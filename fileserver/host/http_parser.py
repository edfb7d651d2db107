"""The parser of HTTP requests: h11, with two of its regular expressions made linear.

In h11 0.16, a header or a chunk extension that has many spaces before an illegal byte takes quadratic time: a second
for 16 KiB. Possessive quantifiers remove the backtracking. h11 has no public way to replace its grammar.
"""

from __future__ import annotations

import re

import h11
from h11 import _readers

_readers.header_field_re = re.compile(_readers.header_field_re.pattern.replace(rb"[ \t]*", rb"[ \t]*+"))
_readers.chunk_header_re = re.compile(_readers.chunk_header_re.pattern.replace(rb";.*", rb";[^\r\n]*+"))


def new_parser(head_bytes_max: int) -> h11.Connection:
    """Return the server's side of a connection, which refuses requests whose head is still incomplete at this size."""
    return h11.Connection(h11.SERVER, max_incomplete_event_size=head_bytes_max)
