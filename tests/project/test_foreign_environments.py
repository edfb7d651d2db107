"""The scripts of ``bin/`` share a checkout with other tools, and leave the environments of those tools alone."""

import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from tests.support.checkouts import add_environment, small_checkout

pytestmark = pytest.mark.full


@pytest.fixture
def root(tmp_path):
    """A checkout with ``bin/where``, which prints the environment that it runs in."""
    root = small_checkout(tmp_path / "a checkout")
    (root / "where.py").write_text("import sys; print(sys.prefix)")
    script = (root / "bin/fs").read_text().replace("fileserver.cli fs", "where")
    (root / "bin/where").write_text(script)
    (root / "bin/where").chmod(0o755)
    return root


def run(*command, **variables):
    inherited = {name: value for name, value in os.environ.items() if name not in {"PYTHON", "VIRTUAL_ENV"}}
    return subprocess.run(command, env=inherited | variables, capture_output=True, text=True, check=False, timeout=300)


def activated(environment):
    return {"VIRTUAL_ENV": str(environment), "PATH": f"{environment}/bin:{os.environ['PATH']}"}


def contents(*paths):
    """Return all that would show a change of these files and directories, except for compiled modules."""
    found = [each for path in paths for each in (path, *path.rglob("*")) if os.path.lexists(each)]
    return {
        each: (each.lstat().st_ino, each.readlink() if each.is_symlink() else each.is_file() and each.read_bytes())
        for each in found
        if "__pycache__" not in each.parts
    }


def virtual_environment(path):
    venv.create(path, symlinks=True)
    (next(path.glob("lib/python3*/site-packages")) / "my_own_package.py").write_text("x = 1")


def half_made(path):
    (path / "lib").mkdir(parents=True)


def without_its_python(path):
    virtual_environment(path)
    (path / "bin/python").unlink()


def link_to_an_environment(path):
    virtual_environment(path.parent.parent / "elsewhere")
    path.symlink_to("../elsewhere")


def link_to_that_of_another_checkout(path):
    path.symlink_to(add_environment(small_checkout(path.parent.parent / "elsewhere")))


def taken_over_by_uv(path):
    (add_environment(path.parent, path.name) / ".lock").touch()


FOREIGN = {
    "an environment": virtual_environment,
    "an empty directory": Path.mkdir,
    "a half-made directory": half_made,
    "an environment without its Python": without_its_python,
    "an empty file": Path.touch,
    "a file that names an environment": lambda path: path.write_text("../elsewhere\n"),
    "a link to an environment": link_to_an_environment,
    "a link to that of another checkout": link_to_that_of_another_checkout,
    "a dangling link": lambda path: path.symlink_to("../elsewhere"),
    "ours, taken over by uv": taken_over_by_uv,
}


@pytest.mark.parametrize("kind", FOREIGN)
def test_a_foreign_venv_is_neither_used_nor_changed(root, kind):
    FOREIGN[kind](root / ".venv")
    own = add_environment(root, ".venv-quintet")
    before = contents(root / ".venv", root.parent / "elsewhere")
    # The script needs no other Python, so both it and the maker have chosen the environment by themselves.
    by_script = run(root / "bin/where", PYTHON="/nowhere")
    by_maker = run(sys.executable, root / "bin/_make_environment.py", "dev", "where")
    assert [(done.stdout, done.stderr) for done in (by_script, by_maker)] == [(f"{own}\n", "")] * 2
    assert contents(root / ".venv", root.parent / "elsewhere") == before


def test_if_both_names_are_taken_nothing_is_changed(root):
    both = root / ".venv", root / ".venv-quintet"
    for each in both:
        virtual_environment(each)
    before = contents(*both)
    done = run(root / "bin/where")
    assert done.stderr == f"quintet: {both[0]} and {both[1]} both belong to other tools; move one of them away\n"
    assert (done.returncode, contents(*both)) == (2, before)


def test_the_environment_of_an_earlier_release_is_ours(root):
    own = add_environment(root)
    add_environment(root, ".venv-quintet")
    assert run(root / "bin/where", PYTHON="/nowhere").stdout == f"{own}\n"
    assert run(sys.executable, root / "bin/_make_environment.py", "dev", "where").stdout == f"{own}\n"


@pytest.mark.slow
def test_a_first_run_in_an_activated_venv(root):
    """The variables of pip also lead there, as in some development shells."""
    theirs = root / ".venv"
    virtual_environment(theirs)
    before = contents(theirs)
    done = run(root / "bin/where", **activated(theirs), PIP_PYTHON="/nowhere", PIP_PREFIX=str(theirs))
    assert done.stdout == f"{root}/.venv-quintet\n", done
    assert "into .venv-quintet, " in done.stderr
    assert "(only once, because .venv belongs to another tool)" in done.stderr
    assert contents(theirs) == before


@pytest.mark.slow
def test_a_failed_first_run_removes_only_its_own_environment(root, tmp_path):
    theirs = root / ".venv", tmp_path / "elsewhere"
    for each in theirs:
        virtual_environment(each)
    before = contents(*theirs)
    (root / "requirements.lock").write_text("not a requirement\n")
    assert run(root / "bin/where", **activated(theirs[1])).returncode == 2
    assert (contents(*theirs), (root / ".venv-quintet").exists()) == (before, False)


@pytest.mark.slow
def test_our_environment_is_replaced_while_it_is_activated(root, tmp_path):
    """The Python that makes the new environment is part of the old one. Links out of the old one aren't followed."""
    own = add_environment(root)
    virtual_environment(tmp_path / "elsewhere")
    (own / "link").symlink_to(tmp_path / "elsewhere")
    (own / "quintet-place").write_text("/an/earlier/place\n/usr/bin/python3\n")
    before = contents(tmp_path / "elsewhere")
    done = run(root / "bin/where", **activated(own), PYTHON="python3")
    assert (done.stdout, "the checkout was moved" in done.stderr) == (f"{own}\n", True), done
    assert contents(tmp_path / "elsewhere") == before


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("uv"), reason="uv isn't installed")
def test_uv_takes_over_our_venv_and_both_keep_working(root, tmp_path):
    (root / "pyproject.toml").write_text('[project]\nname = "small"\nversion = "1"\nrequires-python = ">=3.11"\n')
    add_environment(root)
    uv = "uv", "--offline", "--no-config", "--cache-dir", tmp_path / "cache", "--directory", root
    assert run(*uv, "sync").returncode == 0
    before = contents(root / ".venv")
    assert run(root / "bin/where").stdout == f"{root}/.venv-quintet\n"
    assert contents(root / ".venv") == before
    assert run(*uv, "run", "where.py").stdout == f"{root}/.venv\n"
