"""A mount with TLS, a token and limited permissions."""

from __future__ import annotations

import errno
import os

import pytest

from fileserver import testing
from tests.support.clusters import program_environment
from tests.support.mounts import (
    MakeMount,
    Mounted,
    complaint,
    error_number,
    error_of,
    is_mounted,
    until,
)
from tests.support.programs import invoke


@pytest.mark.slow
def test_a_user_mounts_with_tls(make_mount: MakeMount) -> None:
    with testing.cluster(tls=True) as cluster:

        def as_operator(*arguments: str) -> str:
            token = cluster.directory / "server-1/operator-token"
            done = invoke(
                "fs", "--servers", *cluster.servers, *tls, "--user", "operator", "--token-file", token, *arguments
            )
            assert done.returncode == 0, done.stderr
            return done.stdout.decode().strip()

        def mount(folder: str, token: str, user: str = "anna") -> Mounted:
            variables = program_environment() | {"QUINTET_USER": user, "QUINTET_TOKEN": token}
            return make_mount(folder, servers=cluster.servers, options=tls, env=variables)

        tls = ("--ca", cluster.tls.ca)
        as_operator("users", "add", "root", "--admin", "")
        token = as_operator("users", "add", "anna", "--read", "shop/", "--write", "shop/anna/")
        partial_token = as_operator("users", "add", "ben", "--write", "shop/anna/")
        as_operator("write", "shop/prices", "old")
        as_operator("users", "remove", "anyone")
        refused, allowed = [mount("shop/", "wrong"), mount("secret/", token)], mount("shop/", token)
        for each in refused:
            complaint(each)
            assert not is_mounted(each.path)
        (allowed.ready().path / "anna").mkdir()
        (allowed.path / "anna/file").write_text("hers")
        assert as_operator("cat", "shop/anna/file") == "hers"
        assert error_number(allowed.path / "file", "w") == errno.EACCES
        assert error_of(os.open, allowed.path / "prices", os.O_WRONLY) == errno.EACCES  # A shell would ignore close.
        assert (allowed.path / "prices").read_text() == "old"
        for top, parent in (("shop/", "."), ("", "shop")):
            shop = mount(top, partial_token, "ben").ready().path / parent
            assert os.listdir(shop) == ["anna"]
            (shop / "anna/file").write_text(f"his, through {parent}")
            assert as_operator("cat", "shop/anna/file") == f"his, through {parent}"
        file = mount("shop/anna/", partial_token, "ben").ready().path / "file"
        as_operator("users", "change", "ben", "--read", "shop/anna/")
        assert error_of(file.write_text, "refused") == error_of(os.open, file, os.O_WRONLY) == errno.EACCES
        assert allowed.errors() == ""
        as_operator("users", "token", "anna", "--keep-old", "1s")
        until(lambda: "calls fail with EACCES: there is no such user, or the token is wrong" in allowed.errors())
        assert allowed.process.wait(30) == 2  # A token in the environment can't be replaced.
        assert not is_mounted(allowed.path)
        _, last_line = allowed.errors().splitlines()
        assert "start again with a valid token" in last_line
