"""Telnet's options and commands (RFC 854), which clients such as PuTTY mix into request lines.

They begin with the byte FF, which never occurs in UTF-8, and may contain any byte, line ends included.
"""

from __future__ import annotations

import re
from typing import Final

ESCAPE: Final = b"\xff"

match_sequences: Final = re.compile(
    rb"""(?:\xff(?:
        [\xfb-\xfe].                                    # WILL, WONT, DO or DONT with an option
        | \xfa (?:[^\xff]|\xff[^\xf0]){0,500} \xff\xf0  # a subnegotiation
        | \xfa (?:[^\xff]|\xff[^\xf0]){500}             # the beginning of an endless one
        | [\xec-\xf9\xff]                               # another command, or an escaped FF
    )){1,1000}                                          # not ++, which takes half a sequence before Python 3.11.5
    | \xff(?=[^\xec-\xff])                              # a stray FF, which belongs to the line
    """,
    re.DOTALL | re.VERBOSE,
).match
"""Match the sequences at a position, or a stray FF; None if more bytes are needed to tell."""
