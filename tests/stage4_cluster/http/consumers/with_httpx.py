"""Use the client that openapi-python-client writes."""

import os
from io import BytesIO

from quintet_client import Client
from quintet_client.api.default import (
    acquire_lock,
    append_or_increment,
    list_files,
    list_versions,
    read_file,
    release_lock,
    renew_lock,
    run_transaction,
    stat_file,
    write_file,
)
from quintet_client.models import Step, StepDo, Transaction
from quintet_client.types import File

client = Client(os.environ["URL"], raise_on_unexpected_status=True)
assert stat_file.sync_detailed("shop/bytes", client=client).status_code == 404
for content in (b"", b'{"looks": "like JSON"}', bytes(range(256))):
    write_file.sync("shop/bytes", client=client, body=File(BytesIO(content)))
    assert read_file.sync("shop/bytes", client=client).payload.read() == content

token = acquire_lock.sync("shop/lock", client=client, expires_in=600).token
assert acquire_lock.sync("shop/lock", client=client, expires_in=600).status == 409
assert renew_lock.sync_detailed("shop/lock", client=client, token=token, expires_in=600).status_code == 204
steps = [
    Step(StepDo.CHECK, "shop/lock", version=token),
    Step(StepDo.CREATE, "shop/paid", text="30", expires_in=600),
    Step(StepDo.INCR, "shop/fee", by=0),
]
assert run_transaction.sync(client=client, body=Transaction(steps)).version > token
assert run_transaction.sync(client=client, body=Transaction(steps)).path == "shop/paid"
release_lock.sync("shop/lock", client=client, token=token)
assert append_or_increment.sync("shop/sum", client=client, incr=2**40) == str(2**40)
assert len(list_files.sync(client=client, prefix="shop/").files) == 4
assert list_versions.sync("shop/bytes", client=client).versions[0].latest
