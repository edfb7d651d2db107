"""The encodings of releases up to 0.8.0. They are frozen: a new field belongs in its record's declaration, never here.

Old backups, logs and snapshots contain them.
"""

from typing import Final

LAST_CLUSTER_VERSION: Final = 7
"""The released encodings can't represent fields of later cluster versions."""
