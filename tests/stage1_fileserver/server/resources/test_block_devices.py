"""Recognizing dm-crypt, in a copy of the kernel's tree of devices."""

import os

import pytest

from fileserver.platforms.block_devices import is_on_dm_crypt


@pytest.mark.linux("/sys")
@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, None),
        ({"partition": "1"}, False),
        ({"dm/uuid": "CRYPT-LUKS2-1"}, True),
        ({"dm/uuid": "CRYPT-INTEGRITY-1"}, False),
        ({"dm/uuid": "LVM-1", "slaves/dm-0/dm/uuid": "CRYPT-LUKS1-1"}, True),
        ({"dm/uuid": "LVM-1", "slaves/dm-0/dm/uuid": "CRYPT-LUKS2-1", "slaves/sdb/size": "1"}, False),
    ],
)
def test_every_underlying_device_must_be_encrypted(tmp_path, files, expected):
    number = tmp_path.stat().st_dev
    for name, text in files.items():
        file = tmp_path / f"{os.major(number)}:{os.minor(number)}" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    assert is_on_dm_crypt(tmp_path, devices=tmp_path) is expected
