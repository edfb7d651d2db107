"""The ids of versions that S3 and webhooks report."""

from fileserver.model.files import File
from fileserver.model.keeping.kept import Version, VersionKind
from fileserver.model.s3.version_ids import id_of


def test_a_version_is_named_by_its_id_unless_no_rule_kept_it():
    current_again = Version(b"b/k", VersionKind.CURRENT, File(99, 0, 0, b""), id=26)
    assert id_of(current_again) == "v000000000000001a"
    assert id_of(current_again._replace(is_null=True)) == "null"
