"""Each known failure is still there, and the search recognises it."""

import pytest

from tests.product.known_failures import KNOWN_FAILURES, explanation_of
from tests.product.search import Search
from tests.product.world import World
from tests.support.mounts import require_mounts


class StillThere(Exception):
    pass


@pytest.fixture(scope="module")
def search(tmp_path_factory):
    with World(tmp_path_factory.mktemp("known")) as world:
        yield Search(world)


@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.xfail(raises=StillThere, strict=True)
@pytest.mark.parametrize("name", KNOWN_FAILURES)
def test_a_known_failure(search, name):
    example = KNOWN_FAILURES[name].example
    if any(each.step == "open_in_mount" for each in example):
        require_mounts()
    if failure := search.run(example):
        assert explanation_of(failure.complaint, [each.step for each in failure.calls]) == name, str(failure)
        raise StillThere(failure.complaint)
