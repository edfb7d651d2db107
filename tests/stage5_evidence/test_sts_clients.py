"""Real programs with temporary keys, on three servers with TLS. One server issues each key, and another accepts it."""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.clusters import ROOT
from tests.support.markers import needs
from tests.support.s3.scripts import script_runner
from tests.support.s3_clients import temporary_key

CLIENTS = Path(__file__).with_name("sts_clients")
LIBRARIES_PYTHON = os.environ.get("S3_LIBRARIES_PYTHON", "")
"""A Python that has PyIceberg and MinIO's SDK."""
needs_libraries = pytest.mark.skipif(not LIBRARIES_PYTHON, reason="S3_LIBRARIES_PYTHON isn't set")
ROLE = "arn:aws:iam::000000000000:role/job"
BUCKET = "arn:aws:s3:::data"
STATEMENTS = [
    {"Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"], "Resource": f"{BUCKET}/job/*"},
    {"Action": "s3:ListBucket", "Resource": BUCKET, "Condition": {"StringLike": {"s3:prefix": "job/*"}}},
    {"Action": ["s3:GetBucketLocation", "s3:ListBucketMultipartUploads"], "Resource": BUCKET},
]
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **each} for each in STATEMENTS]})
BACKEND = """
terraform {{
  backend "s3" {{
    bucket                      = "data"
    key                         = "job/prod.tfstate"
    workspace_key_prefix        = "job/workspaces"
    endpoints                   = {{ s3 = "{s3}", sts = "{sts}", iam = "{sts}" }}
    assume_role                 = {{ role_arn = "{role}", duration = "15m", policy = {policy} }}
    use_path_style              = true
    use_lockfile                = true
    skip_credentials_validation = true
    skip_metadata_api_check     = true
    skip_requesting_account_id  = true
  }}
}}
output "colour" {{ value = "mauve" }}
"""


@pytest.fixture
def servers():
    with cluster(3, tls=True) as running:
        yield running


@pytest.fixture
def files(servers):
    with Client(servers.servers, tls=servers.tls, auth=servers.operator) as operator:
        yield operator


@pytest.fixture
def endpoints(servers):
    return {"sts": f"https://{servers.address(1, 's3')}", "s3": f"https://{servers.address(2, 's3')}"}


@pytest.fixture
def run(servers, files, endpoints, tmp_path):
    files.users.add("root", admin=[""])
    files.users.add("anna", write=["builds/", "data/"])
    files.users.remove("anyone")
    for bucket in ("builds/", "data/"):
        files.write(bucket, "")
    variables = {
        "PATH": os.environ["PATH"],
        "NODE_PATH": os.environ.get("NODE_PATH", ""),
        "AWS_ENDPOINT_URL_S3": endpoints["s3"],
        "AWS_ENDPOINT_URL_STS": endpoints["sts"],
        "NODE_EXTRA_CA_CERTS": str(servers.tls.ca),
        "SSL_CERT_FILE": str(servers.tls.ca),
        "POLICY": POLICY,
    }
    key = files.users.new_key("anna")
    with script_runner(tmp_path, endpoints["sts"], servers.tls.ca, key, **variables) as run_script:
        yield run_script


def contents(files, prefix):
    return {each.path.removeprefix(prefix): files.read(each.path).content for each in files.list(prefix)}


def command(interpreter, script):
    return shlex.join([interpreter, str(CLIENTS / script)])


def require_node_package(name):
    if subprocess.run(["node", "-e", f"require.resolve('{name}')"], capture_output=True, check=False).returncode:
        pytest.skip(f"not in NODE_PATH: {name}")


def create_profile(run, *settings):
    """Create the profile ``job``, which assumes a role with anna's key."""
    lines = "\n".join(settings)
    run(f"""mkdir .aws; cat >.aws/config <<END
[profile parent]
aws_access_key_id = $AWS_ACCESS_KEY_ID
aws_secret_access_key = $AWS_SECRET_ACCESS_KEY
[profile job]
role_arn = {ROLE}
source_profile = parent
{lines}
END""")


@needs("aws")
def test_the_ci_job_of_the_manual(run, files, tmp_path):
    runner, job = re.findall(r"(?ms)^```sh\n(.*?)^```", (ROOT / "docs" / "temporary-keys.md").read_text())
    (tmp_path / "app.tar.gz").write_bytes(bytes(9 << 20))  # The CLI uploads this in parts.
    run(runner)
    run(job)
    assert contents(files, "builds/1207/") == {"app.tar.gz": bytes(9 << 20)}
    assert "s3:PutObject on arn:aws:s3:::builds/1208/" in run("(" + job.replace("1207", "1208") + ") || true")
    assert not files.list("builds/1208/")


@needs("rclone")
def test_the_ci_job_of_the_manual_with_rclone(run, files, endpoints, servers, tmp_path):
    policy = re.search(r"(?s)policy='(.*?)'", (ROOT / "docs" / "temporary-keys.md").read_text())[1]
    port = servers.address(1, "s3").port
    key = temporary_key(port, "anna", files.users.new_key("anna"), json.loads(policy), servers.tls.ca)
    (tmp_path / "app.tar.gz").write_bytes(bytes(9 << 20))
    run(f"""
export AWS_ACCESS_KEY_ID={key["AccessKeyId"]} AWS_SECRET_ACCESS_KEY={key["SecretAccessKey"]}
export AWS_SESSION_TOKEN={key["SessionToken"]}
unset AWS_CA_BUNDLE
export RCLONE_CONFIG_Q_TYPE=s3 RCLONE_CONFIG_Q_PROVIDER=Other RCLONE_CONFIG_Q_ENV_AUTH=true
export RCLONE_CONFIG_Q_ENDPOINT={endpoints["s3"]} RCLONE_RETRIES=1
rclone copy --s3-upload-cutoff 5M app.tar.gz q:builds/1207/
mkdir site; echo hello >site/index; rclone sync site q:builds/1207/site
! rclone copy site/index q:builds/1208/
""")
    assert contents(files, "builds/") == {"": b"", "1207/app.tar.gz": bytes(9 << 20), "1207/site/index": b"hello\n"}


@needs("aws")
def test_the_aws_cli_with_a_role_in_its_profile(run, files):
    create_profile(run)
    run("mkdir site; echo hello >site/index; aws --profile job s3 sync site s3://data/site")
    assert contents(files, "data/site/") == {"index": b"hello\n"}
    assert files.log()[-1].client == "anna"
    assert "a temporary key can't get another" in run("! aws --profile job sts get-session-token")


def test_boto3_renews_its_key(run, files):
    create_profile(run, "duration_seconds = 15", "parameter_validation = false")  # Amazon's minimum is 15 minutes.
    assert run(command(sys.executable, "renewal.py")) == "ExpiredToken\n"
    assert contents(files, "data/job/") == {"before": b"before", "after": b"after"}


@needs("tofu")
def test_opentofu_assumes_a_role_with_a_policy(run, files, endpoints, tmp_path):
    backend = BACKEND.format(**endpoints, role=ROLE, policy=json.dumps(POLICY))
    (tmp_path / "main.tf").write_text(backend)
    run("tofu init; tofu apply -auto-approve")
    assert b"mauve" in files.read("data/job/prod.tfstate").content
    (tmp_path / "main.tf").write_text(backend.replace("job/prod", "other/prod"))
    assert "403" in run("! (tofu init -reconfigure && tofu apply -auto-approve)")
    assert not files.list("data/other/")


@needs_libraries
def test_pyiceberg_with_a_key_for_its_warehouse(run, files):
    vend = """
import boto3, os
key = boto3.client("sts").get_federation_token(Name="lake", Policy=os.environ["POLICY"])["Credentials"]
print("export AWS_ACCESS_KEY_ID={AccessKeyId} AWS_SECRET_ACCESS_KEY={SecretAccessKey}".format(**key))
print("export AWS_SESSION_TOKEN={SessionToken}".format(**key))
"""
    exports = run(shlex.join([sys.executable, "-c", vend]))
    assert "ACCESS_DENIED" in run(exports + command(LIBRARIES_PYTHON, "iceberg.py"))
    assert any(each.path.endswith(".parquet") for each in files.list("data/job/shop/prices/"))
    assert not files.list("data/other/")


@needs("node")
def test_the_companion_of_uppy(run, files):
    require_node_package("@uppy/companion")
    run(command("node", "companion.cjs"))
    assert contents(files, "data/uppy/") == {"whole": b"whole", "parts": b"parts"}


@needs_libraries
def test_the_sdk_of_minio_for_python(run, files):
    assert run(command(LIBRARIES_PYTHON, "minio_sdk.py")) == "AccessDenied\n"
    assert contents(files, "data/job/") == {"small": b"small", "large": bytes(6 << 20)}


@needs("node")
def test_the_sdk_of_minio_for_javascript(run, files):
    require_node_package("minio")
    run(command("node", "minio_sdk.cjs"))
    assert contents(files, "data/job/") == {"small": b"small", "large": bytes(6 << 20)}
