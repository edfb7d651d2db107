"""Signs share links, so that a user's secret key never leaves the servers."""

from __future__ import annotations

import shlex
import time

from fileserver.config import ClusterConfig
from fileserver.host.http.origins import Origins
from fileserver.model.access.users import ANYONE, GET, OPERATOR
from fileserver.model.answers import Link
from fileserver.model.errors import Invalid, Reason, invalid
from fileserver.model.files import File, Name
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import Share
from fileserver.model.s3.links import SECRET_OF_ANYONE, Endpoint, link_to
from fileserver.model.s3.signing import EXPIRES_SECONDS_MAX
from fileserver.server.service.backend import Backend


class LinkSigner:
    """Makes links, and refuses to make one that wouldn't work."""

    def __init__(self, backend: Backend, config: ClusterConfig | None) -> None:
        """Without a ``config``, any host will do."""
        self._backend = backend
        self._origins = None if config is None else Origins(config)
        tls = None if config is None else config.tls_of("s3")
        self._needs_certificate = tls is not None and tls.client_cert == "required"

    def sign(self, query: Share, file: File, client: Name) -> Link | Invalid:
        """Return the link to a file that a client may read. ``client`` is its user, or empty."""
        if not 0 < query.seconds <= EXPIRES_SECONDS_MAX:
            return Invalid(Reason.LINK_EXPIRY)
        try:
            endpoint = Endpoint.parse(query.endpoint.decode())
        except ValueError:
            return Invalid(Reason.BAD_ENDPOINT)
        if why := self._host_refusal(endpoint.host_header):
            return invalid(why, Reason.BAD_ENDPOINT)
        if self._needs_certificate and ServerStatus.parse(self._backend.status()).s3_url == str(endpoint):
            return Invalid(Reason.LINK_NEEDS_CERTIFICATE)
        store = self._backend.store
        if (user := store.users.by_name.get(client)) is not None and client != ANYONE:
            if not user.key:
                return Invalid(Reason.NO_KEY, (client.decode(), shlex.quote(client.decode())))
            name = client
            secret = user.key
        elif client == OPERATOR and not self._is_open(query.name):
            return Invalid(Reason.OPERATOR_HAS_NO_KEY)
        else:
            name = ANYONE
            secret = SECRET_OF_ANYONE
        return Link(link_to(query.name, file.attributes, endpoint, name, secret, time.time(), query.seconds))

    def _is_open(self, name: Name) -> bool:
        store = self._backend.store
        return name.startswith(store.users.rights(None).read) or store.buckets.is_public(GET, name)

    def _host_refusal(self, host: str) -> str | None:
        if self._origins is None:
            return None
        self._origins.set_domains(self._backend.store.served_domains)
        if self._origins.host_refusal(host) is None:
            return None
        self._origins.learn(ServerStatus.parse(self._backend.status()))
        return self._origins.host_refusal(host)
