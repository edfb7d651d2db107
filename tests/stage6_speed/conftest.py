"""The markers and fixtures of this folder."""

import pytest

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def without_retries(patient_clients: None) -> None:
    """A repeated request would count twice."""
