"""Two mounts take turns with random operations, and must answer as a local directory does."""

from __future__ import annotations

import errno
import fcntl
import os
import stat
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from tests.support.effort import effort

pytestmark = pytest.mark.full

STEPS = 300
SEEDS = int(os.environ.get("MOUNT_SEEDS") or effort(1, thorough=2))
Operation = Callable[[Path], object]


def edit(path: Path, flags: int, changes: list[tuple[int, bytes | None]]) -> bytes:
    """Write at offsets, or truncate to those without data. Return the content as the writer sees it."""
    with open(os.open(path, os.O_RDWR | os.O_NOFOLLOW | flags, 0o644), "rb", buffering=0) as file:
        for offset, data in changes:
            if data is None:
                os.ftruncate(file.fileno(), offset)
            else:
                os.pwrite(file.fileno(), data, offset)
        return file.read()


def change_mode(path: Path, mode: int) -> int:
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        os.fchmod(descriptor, mode)
        return os.fstat(descriptor).st_mode
    finally:
        os.close(descriptor)


def random_name(random: Random, local: Path) -> str:
    """Return a path that exists or is next to one. Few leaves make the operations meet."""
    path = random.choice([Path("x"), *sorted(each.relative_to(local) for each in local.rglob("*"))])
    leaf = random.choice("xyz")
    return str(random.choice((path, path, path / leaf, path.with_name(leaf))))


def random_operation(random: Random, local: Path) -> tuple[str, Operation]:
    """Return a description, and a function of the root."""
    name, other = random_name(random, local), random_name(random, local)
    flags = random.choice((0, 0, os.O_TRUNC, os.O_APPEND)) | random.choice(
        (0, os.O_CREAT, os.O_CREAT, os.O_CREAT | os.O_EXCL)
    )
    sizes = (0, 1, 100, 4095, 4096, 4097, 10_000, 140_000)
    changes = [
        (random.choice(sizes), random.choice((None, random.randbytes(random.choice(sizes)), b"short")))
        for _ in range(random.randrange(4))
    ]
    mode = 0o700 | random.randrange(0o100)
    operations: dict[str, tuple[int, Operation]] = {
        "edit": (8, lambda root: edit(root / name, flags, changes)),
        "read": (3, lambda root: (root / name).read_bytes()),
        "list": (2, lambda root: sorted(os.listdir(root / name))),
        "mkdir": (4, lambda root: (root / name).mkdir()),
        "rmdir": (2, lambda root: (root / name).rmdir()),
        "unlink": (2, lambda root: (root / name).unlink()),
        "rename": (5, lambda root: os.rename(root / name, root / other)),
        "symlink": (1, lambda root: (root / name).symlink_to(f"missing-{mode}")),
        "chmod": (1, lambda root: change_mode(root / name, mode)),
    }
    (kind,) = random.choices(list(operations), [weight for weight, _ in operations.values()])
    shown = [(offset, data and len(data)) for offset, data in changes]
    return f"{kind} {name} ({other}, {flags:#o}, {shown})", operations[kind][1]


def outcome(operation: Operation, root: Path) -> object:
    try:
        return operation(root)
    except OSError as error:
        return errno.errorcode[error.errno]


def everything_in(directory: Path) -> dict[str, object]:
    found: dict[str, object] = {}
    for path in directory.iterdir():
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode):
            found[path.name] = status.st_mode, everything_in(path)
        else:
            content = os.readlink(path) if stat.S_ISLNK(status.st_mode) else path.read_bytes()
            found[path.name] = status.st_mode, status.st_size, content
    return found


def catch_up(root: Path, step: int) -> None:
    """Take a new lock, which waits for the other machines' changes. Until then the kernel may answer from its cache."""
    with root.with_name(f"{root.name}-turn-{step}").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_two_mounts_answer_like_a_local_directory(a: Path, b: Path, tmp_path: Path, seed: int) -> None:
    random, steps, root = Random(seed), [], a
    for step in range(STEPS):
        description, operation = random_operation(random, tmp_path)
        if random.random() < 1 / 3:
            catch_up(root := b if root == a else a, step)
        steps.append(f"{root.parent.name}: {description}")
        assert outcome(operation, root) == outcome(operation, tmp_path), "\n".join(steps[-30:])
    catch_up(a, STEPS)
    catch_up(b, STEPS)
    assert everything_in(a) == everything_in(b) == everything_in(tmp_path)
