"""When servers differ, and when one of them is outvoted."""

import pytest

from fileserver.server.backend.differences import Differences, DigestReport, Digests
from statemachine.interface.configuration import Configuration

THREE = Configuration(voters=(1, 2, 3))


def report(logs, state=b"s", build=b"1", cluster_id=7):
    return DigestReport(cluster_id, build * 8, {index: Digests(log, state * 16) for index, log in logs.items()})


OWN = report({10: 1, 20: 2})


def heard(reports):
    differences = Differences()
    for sender, theirs in reports.items():
        differences.compare(OWN, sender, DigestReport.decode(theirs.encode()))
    return differences


@pytest.mark.parametrize(
    ("theirs", "part"),
    [
        (report({20: 2, 30: 9}), None),
        (report({15: 9, 30: 9}), None),
        (report({20: 9}, cluster_id=8), None),
        (report({20: 2}, state=b"x", build=b"2"), None),
        (report({20: 2}, state=b"x"), "state"),
        (report({10: 1, 20: 9}, build=b"2"), "log"),
    ],
)
def test_only_equal_indexes_of_one_cluster_are_compared(theirs, part):
    differences = heard({2: theirs, 3: theirs})
    assert differences.status({1, 2}) == ([{"id": 2, "part": part}] if part else [])
    assert differences.is_outvoted(THREE) == (part == "log")


@pytest.mark.parametrize(
    ("configuration", "logs", "is_outvoted"),
    [
        (THREE, {2: 9, 3: 2}, False),
        (THREE, {2: 9, 3: 8}, False),
        (THREE, {2: 9, 4: 9}, False),
        (Configuration(voters=(1, 2)), {2: 9}, False),
        (Configuration(voters=(2,)), {2: 9, 3: 9}, False),
        (Configuration(voters=(1, 2, 3, 4)), {2: 9, 3: 9}, False),
        (Configuration(voters=(1, 2, 3, 4, 5)), {2: 9, 3: 9, 4: 9}, True),
    ],
)
def test_only_a_majority_with_one_checksum_outvotes(configuration, logs, is_outvoted):
    differences = heard({sender: report({20: log}) for sender, log in logs.items()})
    assert differences.is_outvoted(configuration) == is_outvoted


def test_a_difference_lasts_until_the_servers_agree():
    differences = heard({2: report({20: 9}), 3: report({20: 9})})
    differences.compare(OWN, 2, report({30: 3}))
    assert differences.is_outvoted(THREE)
    differences.compare(OWN, 2, OWN)
    assert not differences.is_outvoted(THREE)
    assert differences.status({2, 3}) == [{"id": 3, "part": "log"}]


@pytest.mark.parametrize("length", [0, 15, 17])
def test_a_malformed_report_is_ignored(length):
    assert DigestReport.decode(OWN.encode()[:length]) is None
