"""Tells an S3 program that it was given the address of the web page, in an error format that it can show."""

from __future__ import annotations

from fileserver.config import Address
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.s3.errors import S3Error, error_response


def response_for(request: Request, s3: Address | None, *, is_forbidden: bool) -> Response:
    """Return the S3 error that names the port at ``s3``. ``is_forbidden`` keeps the status of the guard's refusal."""
    if s3 is None:
        advice = 'This server has no S3 port. Give it an "s3" address in the configuration, and use that endpoint.'
    else:
        advice = f"Set the S3 endpoint to this server's S3 port, {s3.port}."
    code = "AccessDenied" if is_forbidden else "InvalidRequest"
    error = S3Error(code, f"This port serves the web page and the HTTP API, not S3. {advice}")
    return error_response(error, request.raw_path)
