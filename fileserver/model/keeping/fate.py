"""What will happen to a version, as the server tells its clients.

`Fate` is the only list of these fields. The line protocol, the Python results, ``bin/fs``, HTTP's JSON and its OpenAPI
schemas are derived from it. :mod:`fileserver.store.queries.fates` computes the values, and nothing stores them.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final, NamedTuple

import attrs


def _shown(label: str, description: str) -> dict[str, str]:
    return {"label": label, "description": description}


@attrs.frozen(eq=False, kw_only=True)
class Fate:
    """Each field is a date that defaults to None, or a flag that defaults to False.

    Results inherit the fields, but don't compare them, because a fate changes while its file stays the same.
    """

    protected_until: datetime | None = attrs.field(
        default=None,
        eq=False,
        repr=False,
        metadata=_shown("protected until", "a locked rule or a retention protects this version at least until then"),
    )
    protected_while_current: bool = attrs.field(
        default=False,
        eq=False,
        repr=False,
        metadata=_shown(
            "protected while current",
            "the days of its locked rule start when it is replaced, so protected_until assumes that this happens now",
        ),
    )
    legal_hold: bool = attrs.field(
        default=False,
        eq=False,
        repr=False,
        metadata=_shown("legal hold", "this version is protected until an admin releases its legal hold"),
    )
    lifecycle_deletes_at: datetime | None = attrs.field(
        default=None,
        eq=False,
        repr=False,
        metadata=_shown("lifecycle deletes at", "when a lifecycle rule deletes this file, if it is current"),
    )


class FateField(NamedTuple):
    """A field of `Fate`."""

    name: str
    """Both the Python attribute and the key in JSON."""
    is_date: bool
    label: str
    """For the text that ``bin/fs`` prints."""
    description: str


FATE_FIELDS: Final = tuple(FateField(each.name, each.default is None, **each.metadata) for each in attrs.fields(Fate))
NO_FATE: Final = Fate()
"""The fate of a version that nothing protects or deletes. Compare with ``is``."""
