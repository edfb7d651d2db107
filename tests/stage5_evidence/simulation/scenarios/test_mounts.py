"""Situations that have broken other mounts. The model of a file system checks each call, and none may fail."""

from __future__ import annotations

from functools import partial

import pytest

from tests.stage5_evidence.simulation.scenarios.cluster import Settings, near
from tests.stage5_evidence.simulation.scenarios.seeds import run_seeds
from tests.support.simulation.mounts import Situations, play


@pytest.mark.parametrize("name", [name for name in vars(Situations) if not name.startswith("_")])
def test_two_mounts_behave_like_a_local_directory_if(name: str) -> None:
    run_seeds(partial(play, name), Settings(link_quality=near))
