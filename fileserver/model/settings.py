"""A cluster's users, quotas and rules, as a backup has them. :mod:`fileserver.model.formats.settings` encodes them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import attrs

from fileserver.model.access.domain import Domain
from fileserver.model.access.revocations import RevokedSecrets
from fileserver.model.access.users import User
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.keeping.safety_net import NetSetting
from fileserver.model.quotas import Quota
from fileserver.model.values import frozen

USERS_BYTES_MAX: Final = 4 << 20
"""Once all users take more, admins of folders can only remove users and keys."""
RULE_TEXT_BYTES_MAX: Final = 1 << 20
"""The same for the text in the rules of either kind."""


@frozen
class ClusterSettings:
    """Everything in a backup that isn't a file or a kept version. Times on the cluster clock count from the backup."""

    users: Sequence[User] = ()
    quotas: Sequence[Quota] = ()
    rule_set: RuleSet = attrs.field(factory=RuleSet)
    rows: int = 0
    """How many of the backup's files stand for kept versions and tombstones."""
    domains: Sequence[Domain] = ()
    revoked: Sequence[RevokedSecrets] = ()
    members_restricted: bool = False
    net: NetSetting = attrs.field(factory=NetSetting)
