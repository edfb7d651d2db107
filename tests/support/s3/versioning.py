"""Helpers for buckets with versioning."""

import itertools
import time

from tests.support.s3.buckets import Bucket

BUCKETS = (f"versions-{number}" for number in itertools.count())
MISSING_ID = "v00000000ffffffff"


class Versioned(Bucket):
    def set_status(self, status):
        self.put_bucket_versioning(VersioningConfiguration={"Status": status})

    def set_rules(self, *rules):
        self.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [*rules]})

    def add(self, key, body=b"", **more):
        return self.put_object(Key=key, Body=body, **more).get("VersionId")

    def versions(self, **more):
        return entries_of(self.list_object_versions(**more))

    def remove(self, entries):
        objects = [{"Key": key, "VersionId": version} for key, version, _ in entries]
        return self.delete_objects(Delete={"Objects": objects})


def entries_of(page):
    entries = [*page.get("Versions", ()), *page.get("DeleteMarkers", ())]
    return {(each["Key"], each["VersionId"], each["IsLatest"]) for each in entries}


def wait_until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)
