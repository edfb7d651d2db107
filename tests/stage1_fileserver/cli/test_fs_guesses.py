"""A command that another tool has leads to ours."""

import pytest

from fileserver.cli.fs_commands.guesses import HINTS

pytestmark = pytest.mark.full


@pytest.mark.parametrize(
    ("guess", "meant"),
    [
        ("mb s3://photos", "fs mkdir"),
        ("sync --delete . photos/", "fs put"),
        ("undelete", "fs undo"),
        ("history a", "fs versions"),
        ("watch --help", "fs log --follow"),
        ("users create anna", "fs users add"),
        ("restore photos/cat.jpg", "fs undo"),
        ("verisons", "'versions'"),
        ("users tokn", "'token'"),
    ],
)
def test_a_guess_fails_and_names_the_right_command(fs, guess, meant):
    done = fs(*guess.split())
    lacks_source = guess.startswith("restore")
    assert (done.returncode, done.stdout) == (1 if lacks_source else 2, b"")
    assert meant in done.stderr.decode()


def test_each_hint_replaces_the_similar_spellings(fs):
    for words, hint in HINTS.items():
        typed = hint.replace("quintet-", "bin/")
        assert fs(*words).stderr.decode().endswith(f"No such command '{words[-1]}'. {typed}\n")
