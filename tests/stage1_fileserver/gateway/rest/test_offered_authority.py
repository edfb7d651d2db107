"""The CA that the web page offers to S3 clients is the one with which they accept the server."""

import pytest

from fileserver.gateway.rest.routes.s3_clients import own_authority
from tests.support.pki import AUTHORITY, Pki

pytestmark = pytest.mark.full


@pytest.fixture
def pki(tmp_path):
    pki = Pki(tmp_path)
    pki.issue("ca", None, AUTHORITY)
    return pki


def offered(pki):
    return own_authority(pki.directory / "server.pem", pki.directory / "ca.pem")


def test_a_ca_is_offered_although_the_certificate_spells_its_name_differently(pki):
    pki.run("req -config config -x509 -key ca.key -subj /CN=CA -addext subjectKeyIdentifier=hash -out capitals.pem")
    pki.put("capitals.key", pki.text("ca.key"))
    pki.issue("server", "capitals")
    pki.run("verify -CAfile ca.pem server.pem")
    assert offered(pki) == pki.text("ca.pem")


def test_a_ca_that_only_shares_the_name_of_the_issuer_is_not_offered(pki):
    pki.issue("namesake", None, AUTHORITY, common_name="ca")
    pki.issue("server", "namesake")
    assert offered(pki) is None


def test_a_self_signed_certificate_is_offered_instead_of_the_ca_for_clients(pki):
    pki.issue("server", None)
    assert offered(pki) == pki.text("server.pem")
