"""Makes the valid idempotency keys of Schemathesis unique. Otherwise most of its changes would only get 422."""

import re
from uuid import uuid4

import schemathesis


@schemathesis.hook
def before_call(_context, case, _options):
    key = (case.headers or {}).get("Idempotency-Key", "")
    if re.fullmatch("[!-~][ -~]{0,254}", str(key)):
        case.headers["Idempotency-Key"] = str(uuid4())
