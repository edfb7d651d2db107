"""Writes the bodies of POST forms."""

import json
from base64 import b64encode

CONTENT_TYPE = "multipart/form-data; boundary=frontier"
END = b"--frontier--\r\n"


def part(name, value, filename=None):
    options = f'name="{name}"' + ("" if filename is None else f'; filename="{filename}"')
    content = value if isinstance(value, bytes) else value.encode()
    return b"--frontier\r\nContent-Disposition: form-data; %b\r\n\r\n%b\r\n" % (options.encode(), content)


def form_body(fields, content=b"content", filename="cat.png", after=b""):
    return b"".join([*(part(*each) for each in fields.items()), part("file", content, filename), after, END])


def policy_of(*conditions, expiration="2999-01-01T00:00:00.000Z"):
    return b64encode(json.dumps({"expiration": expiration, "conditions": conditions}).encode()).decode()
