"""Undos that skip the original of a moved file. Whatever they delete, the moved content stays readable (promise 10).

S3 moves a file by copying and then deleting it, so nothing links the two names. The model doesn't know what the history
still has, so these steps use a bucket of their own, and check only that promise.
"""

from contextlib import contextmanager, suppress
from typing import NamedTuple

from fileserver.client import GoneError, NoSuchFileError
from tests.product.model import PARTLY_DONE, require
from tests.product.steps import step
from tests.product.steps.bounds import separate_folder
from tests.product.steps.files import check_way
from tests.product.steps.undoing import Mistake, run_undo
from tests.product.world import Computed


class Copy(NamedTuple):
    path: str
    version: int
    content: bytes


class Move(NamedTuple):
    """The move of all files from ``old/`` to ``new/`` in a folder."""

    folder: str
    since: Computed
    until: Computed
    copies: dict[str, Copy]
    """The copy of each original's path."""


def _version_now(world):
    variable = f"V{world.number()}"
    world.note(before=f"{variable}=$(version {world.here.name})")
    return Computed(world.observe(world.here).version, f"${variable}")


def _through_s3(world, method, *paths, data=None):
    require(not world.via("s3", method, *paths, data=data).status, f"S3 refuses to {method} a file")


@contextmanager
def _moved_files(world, sizes, *, has_rule, replaces=False, has_net=False):
    """Write files, and move them through S3. The retention rule covers only the copies."""
    check_way(world, "s3")
    with separate_folder(world) as folder:
        if not has_net:
            world.manage("keep", folder, "--leave-out")
        if has_rule:
            world.manage("keep", f"{folder}new/")
        contents = [world.data(size) for size in sizes]
        for number, data in enumerate(contents):
            _through_s3(world, "write", f"{folder}old/{number}", data=data)
            if replaces:
                _through_s3(world, "write", f"{folder}new/{number}", data=world.data(9))
        before, copies = _version_now(world), {}
        for number, data in enumerate(contents):
            original, path = f"{folder}old/{number}", f"{folder}new/{number}"
            _through_s3(world, "copy", original, path)
            _through_s3(world, "delete", original)
            copies[original] = Copy(path, world.admin(world.here).stat(path).version, data.content)
        since = Computed(int(before) + 1, f"$(({before.expression} + 1))")
        yield Move(folder, since, _version_now(world), copies)
        if has_rule:
            world.manage("keep", f"{folder}new/", "--off")
            world.manage("purge", "-r", f"{folder}new/")
        if not has_net:
            world.manage("keep", folder, "--off")


def _read(world, path, version=None):
    with suppress(NoSuchFileError, GoneError):
        return world.admin(world.here).read(path, version=version).content
    return None


def _undo_what_is_known(world, move):
    """Repeat an undo for as long as it postpones files, since the history supplies only a few at once."""
    for _ in range(2 * len(move.copies)):
        result = world.fs("undo", move.folder, "--since", move.since, "--skip-unknown")
        if result.status != PARTLY_DONE:
            break
    return result


def _check_content(world, move, result, *, has_rule):
    """Check that each moved content has a name or is kept. The history doesn't count, since it soon forgets."""
    require(not result.status, "the undo has failed, although it may skip files")
    skipped = [original for original, copy in move.copies.items() if _read(world, original) != copy.content]
    require(skipped, "the undo has skipped no file")
    for original in skipped:
        copy = move.copies[original]
        content = _read(world, copy.path, copy.version if has_rule else None)
        require(content == copy.content, f"the undo has skipped {original}, and destroyed its only copy {copy.path}")
    left = [copy.path for copy in move.copies.values() if _read(world, copy.path) is not None]
    require(not (has_rule and left), f"the undo has left {left}, although a rule keeps them")
    return left


@step("undo", weight=0.3, sizes=((9, 160_000, 160_000, 9), (5000,) * 6 + (160_000,) * 2), has_rule=(False, True))
def undo_move_beyond_history(world, sizes, has_rule):
    """Two of the files exceed the history of either cluster, and many medium ones push changes out of the main one."""
    with _moved_files(world, sizes, has_rule=has_rule) as move:
        refusal = world.fs("undo", move.folder, "--since", move.since)
        require(refusal.status and "--skip-unknown" in refusal.errors, "an unknown past doesn't stop the undo")
        for _ in range(2):  # By the repetition, the undo's own changes have pushed more out of the history.
            _check_content(world, move, _undo_what_is_known(world, move), has_rule=has_rule)


@step("undo", weight=0.3, way=("fs", "client", "async", "http"), replaces=(False, True))
def undo_move_from_the_net(world, way, replaces):
    """The safety net has the files that exceed the history, so nothing is skipped."""
    with _moved_files(world, (9, 160_000, 160_000, 5000), has_rule=False, replaces=replaces, has_net=True) as move:
        mistake = Mistake("", move.since, None, by="", only_deletes=False)
        require(not run_undo(world, way, move.folder, mistake, skips_changed=False).status, "the undo has failed")
        for original, copy in move.copies.items():
            require(_read(world, original) == copy.content, f"{original} isn't back")
            require(_read(world, copy.path) != copy.content, f"{copy.path} is still there")


@step("undo", weight=0.2)
def undo_move_over_small_files(world):
    """The history still has what the move has replaced, but not the large files that it has moved."""
    with _moved_files(world, (160_000, 9, 160_000), has_rule=False, replaces=True) as move:
        _check_content(world, move, _undo_what_is_known(world, move), has_rule=False)


@step("undo", weight=0.3, way=("fs", "client", "async", "http"))
def undo_only_the_target_of_a_move(world, way):
    """The history can't hold the copies, so deleting them takes consent (promise 11)."""
    with _moved_files(world, (160_000, 160_000), has_rule=False) as move:
        mistake = Mistake("new/", move.since, None, by="", only_deletes=False)
        require(not run_undo(world, way, move.folder, mistake, skips_changed=False).status, "consent doesn't help")
        require(all(_read(world, each.path) is None for each in move.copies.values()), "the copies are still there")


@step("undo", weight=0.3, way=("fs", "client", "async", "http"), has_rule=(False, True))
def undo_move_from_reused_name(world, way, has_rule):
    """After the move, somebody writes another file under the name of an original."""
    with _moved_files(world, (9, 9), has_rule=has_rule, has_net=True) as move:
        _through_s3(world, "write", f"{move.folder}old/0", data=world.data(9))
        mistake = Mistake("", move.since, move.until, by="", only_deletes=False)
        refusal = run_undo(world, way, move.folder, mistake, skips_changed=False)
        require(refusal.status, "a later change doesn't stop the undo")
        result = run_undo(world, way, move.folder, mistake, skips_changed=True)
        left = _check_content(world, move, result, has_rule=has_rule)
        require(way != "fs" or all(path in result.errors for path in left), "a file that is left isn't named")
