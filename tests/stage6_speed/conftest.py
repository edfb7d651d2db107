"""The markers and fixtures of this folder."""

import pytest

from fileserver.client.core import retries

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def patient_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep clients in this process from repeating a request that a busy machine delays. It would count twice."""
    monkeypatch.setattr(retries, "PATIENCE_SECONDS", 60.0)
