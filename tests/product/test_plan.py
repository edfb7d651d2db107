"""The plan leaves out no step, and notices when a meeting doesn't happen."""

import pytest

from tests.product.catalogue import STEPS
from tests.product.plan import Visit, is_possible, meetings_in
from tests.product.search import Search
from tests.product.situations import SITUATIONS
from tests.product.world import World

MEETINGS = {title: meetings_in(title, seed=1) for title in SITUATIONS}


def test_each_step_has_to_happen_with_each_route_and_prelude():
    planned = [(SITUATIONS[title], each) for title, meetings in MEETINGS.items() for each in meetings]
    required = [each for situation, each in planned if is_possible(each, situation)]
    assert {each.call.step for each in required} == STEPS.keys()
    assert {each.goal for each in required} == {each.goal for _, each in planned}


@pytest.mark.parametrize("title", SITUATIONS)
def test_a_seed_changes_no_goal(title):
    assert sorted(each.goal for each in meetings_in(title, seed=2)) == sorted(each.goal for each in MEETINGS[title])


@pytest.mark.parametrize("title", SITUATIONS)
def test_each_exception_names_a_meeting(title):
    names = {name for each in MEETINGS[title] for name in each.names}
    assert {*SITUATIONS[title].impossible} <= names


def test_each_way_writes_each_size():
    writes = [each.call.arguments for meetings in MEETINGS.values() for each in meetings if each.call.step == "write"]
    choices = STEPS["write"].choices
    wanted = {(way, size) for way in choices["way"] for size in choices["size"]}
    assert {(each["way"], each["size"]) for each in writes} == wanted


@pytest.mark.full
@pytest.mark.timeout(280)
def test_a_meeting_is_missed_if_it_is_skipped_or_excused_or_lacks_its_situation(tmp_path):
    def missed(situation, step):
        meeting = next(each for each in MEETINGS["deleted-file"] if each.call.step == step)
        visit = Visit(Search(world), situation, [meeting.simplified()])
        assert visit.run() is None
        return visit.missed()

    strict = SITUATIONS["deleted-file"]._replace(impossible=())
    with World(tmp_path) as world:
        assert not missed(strict, "cas")
        assert missed(strict, "let_expire")
        assert missed(strict._replace(holds=lambda _: False), "cas")
        assert missed(SITUATIONS["full-quota"]._replace(expects_refusals=False), "cas")
