"""HTTP's errors and Python's exceptions have the code of their reason."""

import json
import pickle

import pytest

from fileserver.client import BadRequestError, Client, NoSuchFileError
from fileserver.model.errors import Reason


def test_a_refusal_has_the_same_code_everywhere(web):
    with Client(f"127.0.0.1:{web.client_port}") as client:
        client.users.set_quota("coded/", files_max=1)
        client.write("coded/a", "x")
        with pytest.raises(BadRequestError) as refusal:
            client.write("coded/b", "x")
    assert refusal.value.code == pickle.loads(pickle.dumps(refusal.value)).code == "over_quota"
    assert web("PUT", "/files/coded/b", b"x").json["code"] == "over_quota"
    for _ in range(2):
        assert web("PUT", "/files/coded/b", b"x", Idempotency_Key="coded").json["code"] == "over_quota"


def test_a_refused_transaction_has_a_code(web):
    web("PUT", "/files/not-counted", b"x")
    steps = json.dumps({"steps": [{"do": "incr", "path": "not-counted"}]})
    refused = web("POST", "/transaction", steps, Content_Type="application/json")
    assert refused.json["code"] == "not_a_counter"


def test_what_the_gateway_or_the_client_refuses_itself_has_a_code(web, path):
    assert web("PUT", path, Content_Length=str(1 << 40)).json["code"] == "too_large"
    with Client(f"127.0.0.1:{web.client_port}") as client, pytest.raises(BadRequestError) as refusal:
        client.share("a", endpoint="no URL")
    assert refusal.value.code == "bad_endpoint"


def test_a_missing_file_needs_no_code(web, path):
    assert "code" not in web("GET", path).json
    assert NoSuchFileError().code is None


def test_the_api_description_lists_the_codes(web):
    described = web("GET", "/openapi.json").json["components"]["schemas"]["Problem"]["properties"]["code"]
    assert described["description"].rpartition(": ")[2].split(", ") == [reason.code for reason in Reason]
