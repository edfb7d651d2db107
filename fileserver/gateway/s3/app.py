"""The application of the S3 port."""

from __future__ import annotations

from fileserver.config import ClusterConfig
from fileserver.gateway.line_client import Connect
from fileserver.gateway.s3.connection import error_response
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.messages import Application, Request, Response


def make_application(config: ClusterConfig, connect: Connect) -> Application:
    """Make the application that serves S3 for one server. ``connect`` opens private connections to it."""

    async def answer(request: Request) -> Response:
        return error_response(S3Error("NotImplemented", f"{request.method} isn't supported"))

    return answer
