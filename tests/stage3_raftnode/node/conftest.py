"""The markers of this folder."""

import pytest

pytestmark = pytest.mark.core
