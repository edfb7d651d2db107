"""Modes, times and media types in attributes, as ``put``, rclone and s3fs write them."""

import pytest

from fileserver.model.attributes.metadata import (
    attributes_for,
    exact_mode_in,
    mode_in,
    parse_mtime,
    permissions_of,
    shown_mode,
)


@pytest.mark.parametrize("mtime_ns", [0, 1_700_000_000_000_000_001, -1_500_000_000])
def test_the_attributes_of_a_local_file_can_be_read_back(mtime_ns):
    attributes = attributes_for(b"site/README.MD", mtime_ns, 0o100640)
    assert (parse_mtime(attributes["mtime"]), mode_in(attributes)) == (mtime_ns, 0o100640)
    assert (attributes["content-type"], shown_mode(attributes)) == ("text/markdown", "-rw-r-----")


def test_only_regular_files_with_a_known_extension_have_a_media_type():
    assert "content-type" not in attributes_for(b"link.md", 0, 0o120644) | attributes_for(b"a.unknown", 0, 0o100644)


def test_malformed_attributes_mean_nothing():
    assert parse_mtime("yesterday") is shown_mode({"mode": "rw"}) is shown_mode({}) is None


@pytest.mark.parametrize(
    ("text", "mode"),
    [
        ("100600", 0o100600),  # rclone
        ("33152", 0o100600),  # s3fs
        ("104755", 0o100755),  # never set-user-ID
        ("644", 0o100644),
        ("384", 0o100600),
        ("420", 0o100400),  # Either reading is possible, so only what both allow.
        ("020666", 0o100262),  # a device, likewise
        ("99999", None),
    ],
)
def test_a_mode_is_never_wider_than_its_writer_meant(text, mode):
    assert mode_in({"mode": text}) == mode


@pytest.mark.parametrize(("text", "mode"), [("010644", 0o10644), ("0104755", 0o104755), ("100600", 0), ("0644", 0)])
def test_only_our_own_modes_are_exact(text, mode):
    assert exact_mode_in({"mode": text}) == mode


def test_s3fs_leaves_out_the_type_of_a_folder():
    assert mode_in({"mode": "448", "content-type": "application/x-directory"}, is_folder=True) == 0o40700


def test_only_a_directory_keeps_its_sticky_bit():
    assert (permissions_of(0o41777), permissions_of(0o101777)) == (0o1777, 0o777)
