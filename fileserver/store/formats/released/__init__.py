"""The encodings of earlier releases. They are frozen: a new field belongs in its record's declaration, never here.

All of them are still read. Those of release 0.8.0 are also written, for a cluster whose version is below
`NAMED_FIELDS_SINCE`, and for the backups that a released program takes.
"""

from typing import Final

LAST_CLUSTER_VERSION: Final = 7
"""These encodings have no place for a field of a later version."""
