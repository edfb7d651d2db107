"""Writes and reads a table with PyIceberg, with a key such as a catalog hands out."""

from os import environ

import pyarrow as pa
from pyiceberg.catalog.sql import SqlCatalog

properties = {
    "s3.endpoint": environ["AWS_ENDPOINT_URL_S3"],
    "s3.region": "us-east-1",  # Otherwise it asks Amazon.
    "s3.access-key-id": environ["AWS_ACCESS_KEY_ID"],
    "s3.secret-access-key": environ["AWS_SECRET_ACCESS_KEY"],
    "s3.session-token": environ["AWS_SESSION_TOKEN"],
}
catalog = SqlCatalog("lake", uri="sqlite:///catalog.db", warehouse="s3://data/job", **properties)
catalog.create_namespace("shop")
rows = pa.table({"price": [1, 2, 3]})
table = catalog.create_table("shop.prices", rows.schema)
table.append(rows)
table.delete("price = 2")
assert catalog.load_table("shop.prices").scan().to_arrow().to_pydict() == {"price": [1, 3]}
try:
    catalog.create_table("shop.other", rows.schema, location="s3://data/other")
except OSError as error:
    print(error)  # noqa: T201
