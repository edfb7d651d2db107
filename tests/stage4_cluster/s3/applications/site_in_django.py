"""A Django site with public and private files. test_s3_recipes.py runs it."""

import json
from io import StringIO
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import boto3
import django
from django.conf import settings
from django.core.files.base import ContentFile
from django.core.files.storage import storages
from django.core.management import call_command
from storages.backends.s3 import S3ManifestStaticStorage, S3Storage

STORAGES = {}
# RECIPE


def fetch(url):
    try:
        with urlopen(url) as response:
            return response.headers["Content-Type"], response.read()
    except HTTPError as error:
        return error.code


s3 = boto3.client("s3")
s3.create_bucket(Bucket="site")
statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/static/*"}
s3.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
Path("assets").mkdir()
Path("assets/a b.css").write_text("p {}")
settings.configure(
    STORAGES=STORAGES, INSTALLED_APPS=["django.contrib.staticfiles"], STATIC_URL="/s/", STATICFILES_DIRS=["assets"]
)
django.setup()
private, static = storages["default"], storages["staticfiles"]

assert "1 static file copied" in call_command("collectstatic", interactive=False, stdout=StringIO())
assert fetch(static.url("a b.css")) == ("text/css", b"p {}")
assert "?" not in static.url("a b.css")
static.delete("a b.css")
assert fetch(static.url("a b.css")) in (403, 404)

# Many guides set this ACL. The manifest is read before it exists.
hashed = S3ManifestStaticStorage(**STORAGES["staticfiles"]["OPTIONS"], default_acl="public-read", gzip=True)
hashed.save("b.css", ContentFile(b"b {}"))
assert [*hashed.post_process({"b.css": (hashed, "b.css")})]
assert hashed.open(hashed.stored_name("b.css")).read() == b"b {}"

name = private.save("bills/März +1.pdf", ContentFile(b"%PDF"))
assert fetch(private.url(name)) == ("application/pdf", b"%PDF")
assert fetch(private.url(name, {"ResponseContentDisposition": "attachment"}))[1] == b"%PDF"
assert fetch(private.url(name).partition("?")[0]) == 403
assert (private.size(name), private.listdir("")) == (4, (["bills"], []))
assert private.get_modified_time(name)
careful = S3Storage(**STORAGES["default"]["OPTIONS"], file_overwrite=False, default_acl="private")
assert careful.save(name, ContentFile(b"other")) != name
with private.open("large", "wb") as file:  # This is a multipart upload.
    file.write(bytes(6 << 20))
    file.write(b"end")
assert private.open("large").read() == bytes(6 << 20) + b"end"
private.delete(name)
assert not private.exists(name)
print("done")  # noqa: T201
