"""The typed status reads what any release sends, and changes nothing in the JSON."""

import json
import re
from pathlib import Path

from fileserver.config import Address
from fileserver.model.health.status import MemberStatus, Room, ServerStatus


def test_the_json_has_only_the_given_fields_in_their_order():
    status = ServerStatus(term=3, id=1, disk=Room(free_bytes=5), servers=[MemberStatus(id=1)], checkpoint=None)
    expected = '{"term": 3, "id": 1, "disk": {"free_bytes": 5}, "servers": [{"id": 1}], "checkpoint": null}'
    assert json.dumps(status.json) == expected
    assert (status.disk.free_bytes, status.servers[0].id, status.checkpoint) == (5, 1, None)


def test_fields_that_an_older_server_lacks_have_defaults():
    status = ServerStatus.parse({"id": 1, "servers": [{"id": 1, "client": "a:1"}, {"id": 2, "client": None}]})
    assert (status.release, status.disk.free_bytes, status.content.missing_bytes) == (None, None, 0)
    assert status.addresses == {1: Address("a", 1)}


def test_a_member_on_all_interfaces_is_reached_at_the_host_that_answered():
    status = ServerStatus.parse({"servers": [{"id": 1, "client": "0.0.0.0:1"}, {"id": 2, "client": "b:2"}]})
    assert status.addresses_from("a") == {1: Address("a", 1), 2: Address("b", 2)}


def test_fields_of_a_newer_server_are_passed_on():
    sent = {"id": 1, "json": 2, "addresses": 3, "disk": {"free_bytes": 4, "inodes": 5}}
    status = ServerStatus.parse(sent)
    assert (status.json, status.addresses, status.disk.free_bytes) == (sent, {}, 4)


def test_each_released_field_is_declared():
    (record,) = Path(__file__).parents[2].glob("project/released/*.txt")
    released = re.findall(r"(?m)^status (\w+)$", record.read_text())
    assert released
    assert {*released} <= {*ServerStatus.__annotations__}
