"""Use the client that OpenAPI Generator writes for Python."""

import os

import pytest
from openapi_client import ApiClient, ApiException, Configuration, DefaultApi, Step, Transaction

api = DefaultApi(ApiClient(Configuration(host=os.environ["URL"])))
api.set_rule("shop/", days=1)
for content in (b"", b'{"looks": "like JSON"}', bytes(range(256))):
    etag = api.write_file_with_http_info("shop/bytes", body=content, expires_in=600).headers["etag"]
    assert api.read_file("shop/bytes", if_match=etag) == content

token = api.acquire_lock("shop/lock", expires_in=600).token
with pytest.raises(ApiException, match="409"):
    api.acquire_lock("shop/lock", expires_in=600)
api.renew_lock("shop/lock", token=token, expires_in=600)
steps = [
    Step(do="check", path="shop/lock", version=token),
    Step(do="create", path="shop/paid", text="30", expires_in=600),
    Step(do="incr", path="shop/fee", by=0),
]
version = api.run_transaction(Transaction(steps=steps)).version
with pytest.raises(ApiException, match="412"):
    api.run_transaction(Transaction(steps=steps))
api.release_lock("shop/lock", token=token)
assert api.revert_folder("shop/", at=str(version)).changed == 0
assert api.append_or_increment("shop/sum", incr=2**40, body=b"") == str(2**40)
assert len(api.list_files(prefix="shop/").files) == 4
assert api.list_versions("shop/bytes").versions[0].latest
assert api.list_rules().rules[0].days == 1
