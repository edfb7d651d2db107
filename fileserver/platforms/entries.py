"""Access to the entries of an open directory, without following links.

`posix_entries` and `windows_entries` define the same names. All of their functions raise OSError.
"""

import sys

if sys.platform == "win32":
    from fileserver.platforms import windows_entries as entries
else:
    from fileserver.platforms import posix_entries as entries

__all__ = ["entries"]
