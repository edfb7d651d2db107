"""Today's code contradicts nothing that the previous release has offered, unless that was removed on purpose."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from fileserver import __version__
from fileserver.model.versions import FIRST_RELEASES, PREVIOUS_VERSION, RELEASED_VERSION, SUPPORTED_VERSION
from tests.project.released.record import facts
from tests.support.clusters import ROOT

pytestmark = pytest.mark.in_every_sample

(RECORD,) = Path(__file__).parent.glob("*.txt")
RELEASED = {*RECORD.read_text().splitlines()}
RECORDED = {path.name.removesuffix(".logs.xz") for path in RECORD.parent.glob("*.logs.xz")}


@pytest.mark.linux("fs lock, the mount and process metrics")
def test_what_was_released_still_holds():
    broken = "\n".join(sorted(RELEASED - facts()))
    assert not broken, f"users of {RECORD.stem} rely on these; see docs/development/releases.md:\n{broken}"


def test_no_command_is_added_to_a_released_cluster_version():
    for command in facts(["commands"]) - RELEASED:
        if since := re.search(r"since (\d+)", command):
            assert f"cluster version {since[1]}" not in RELEASED, f"released servers would stop at {command}"


FIELDS_OF_0_8_0 = {
    "User": "name credential token permissions requests_per_second key_credential key old_secrets token_set_us "
    "key_set_us invites_since_us",
    "OldSecret": "is_key credential deadline_us secret set_us",
    "Admissions": "revocations last_server_id revoked_us",
    "Quota": "prefix bytes_max files_max",
    "KeepRule": "prefix state age_us versions known_since ended",
    "LifecycleRule": "id is_enabled prefix size_above size_below days date_us noncurrent_days newer_versions "
    "expires_markers abort_days spelling",
    "BucketSettings": "documents public",
    "BucketLifecycle": "bucket rule",
    "RestoredBucket": "bucket date_us",
    "ConfiguredBucket": "bucket settings",
    "RuleGaps": "prefix gaps",
    "FileGaps": "name gaps",
    "Gap": "start end",
    "Instant": "version date_us",
    "Origin": "identity renamed_us",
    "Row": "name flags id version since since_us until until_us until_clock_us size modified_us charged_bytes "
    "attributes client",
}
"""That release stored these by position, so its record doesn't list them."""


def test_no_field_is_added_to_a_released_cluster_version():
    known = {f"stored field {kind}.{name} since 1" for kind, own in FIELDS_OF_0_8_0.items() for name in own.split()}
    today = facts(["stored_fields"])
    assert known <= today, "a stored field can't be renamed or removed"
    for field in today - known - RELEASED:
        if since := re.search(r"since (\d+)", field):
            assert int(since[1]) > RELEASED_VERSION, f"{field} needs Since({SUPPORTED_VERSION}) in its annotation"


def finished_in(changelog):
    return re.findall(r"^## ([\d.]+)$", changelog, re.MULTILINE)


def test_users_get_exactly_the_recorded_cluster_versions():
    assert f"cluster version {RELEASED_VERSION}" in RELEASED, "record the release; see docs/development/releases.md"
    assert f"cluster version {RELEASED_VERSION + 1}" not in RELEASED, "raise RELEASED_VERSION"


def test_a_build_with_an_open_cluster_version_is_a_development_build():
    """Only the commit that is a release may lack an open version, so the commit before it must not have finished it."""
    advice = "open the next cluster version; see docs/development/releases.md"
    changelog = (ROOT / "CHANGELOG.md").read_text()
    release = re.findall(r"(?m)^## ([\d.]+)", changelog)[0]
    if release in finished_in(changelog):
        command = ["git", "-C", ROOT, "show", "HEAD~:CHANGELOG.md"]
        earlier = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        assert release not in finished_in(earlier), advice
        assert SUPPORTED_VERSION == RELEASED_VERSION
        assert __version__ == release
    else:
        assert SUPPORTED_VERSION == RELEASED_VERSION + 1, advice
        assert FIRST_RELEASES[SUPPORTED_VERSION] == release
        assert __version__ == f"{release}.dev0"


def test_a_build_shares_a_cluster_with_the_release_before_its_own():
    assert SUPPORTED_VERSION - PREVIOUS_VERSION in {1, 2}, "see docs/development/releases.md"


def test_the_recipes_use_the_open_cluster_version():
    versions = re.findall(r"(?:since=|_SINCE: Final = )(\d+)", (ROOT / "docs/development/extending.md").read_text())
    assert {*map(int, versions)} == {SUPPORTED_VERSION}


def test_every_release_has_a_record():
    finished = finished_in((ROOT / "CHANGELOG.md").read_text())
    assert {*finished, FIRST_RELEASES[RELEASED_VERSION]} <= RECORDED


@pytest.mark.skipif(not shutil.which("git"), reason="git isn't installed")
def test_the_changelog_gives_each_earlier_release_its_date_and_commit():
    changelog = (ROOT / "CHANGELOG.md").read_text()
    named = re.findall(r"(?m)^## ([\d.]+)\n\nReleased on ([\d-]+), as commit `(\w+)`", changelog)
    assert {release for release, _, _ in named} == RECORDED - {__version__}
    for release, date, commit in named:
        command = ["git", "-C", ROOT, "show", "--no-patch", "--format=%cs", commit, f"{commit}:fileserver/__init__.py"]
        shown = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        if not shown:
            pytest.skip(f"this clone lacks the commit {commit}")
        assert shown.startswith(date)
        assert f'__version__ = "{release}"' in shown
