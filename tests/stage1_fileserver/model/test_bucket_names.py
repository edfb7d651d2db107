"""The names that S3 allows for new buckets."""

import pytest

from fileserver.model.s3.buckets import is_valid_bucket_name


@pytest.mark.parametrize("name", ["abc", "my-bucket.2", "a" * 63])
def test_valid_names(name):
    assert is_valid_bucket_name(name)


@pytest.mark.parametrize("name", ["ab", "a" * 64, "Upper", "a_b", "-abc", "a..b", "a.-b", "10.0.0.1"])
def test_invalid_names(name):
    assert not is_valid_bucket_name(name)
