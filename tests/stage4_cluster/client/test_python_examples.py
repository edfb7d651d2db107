"""Run every Python block of README.md and docs/ against a real server, with only the addresses replaced.

New blocks are found and run automatically. One that imports nothing of Quintet is a fragment, and gets a ``client``.
If a block needs files or other names, or never ends, give it an entry in `SCENARIOS`.
"""

import ast
import inspect
import os
import re
import shutil
import subprocess
import sys
import textwrap

import attrs
import pytest

from fileserver import testing
from fileserver.client import Client
from tests.support.clusters import ROOT
from tests.support.contention import run_behind_holder
from tests.support.effort import effort
from tests.support.forks import FORKED
from tests.support.processes import Process

BLOCK = re.compile(r"^( *)(```|~~~) *py\w*.*\n((?s:.*?))^\1\2", re.MULTILINE | re.IGNORECASE)
CLIENT_ADDRESS = re.compile(r"(127\.0\.0\.1|10\.0\.0\.\d+|localhost):808\d")
TAKES_LOCK = re.compile(r"\.(?:lock|election|campaign)\(([^,)]+)")
ANY_ADDRESS = re.compile(r"""[\w.]+:\d{4,5}\b""")


@attrs.frozen
class Scenario:
    """What surrounds an example."""

    before: dict[str, str] = attrs.Factory(dict)
    """The files that exist at first."""
    given: str = ""
    """Code that defines the names that a fragment uses."""
    after: dict[str, str] = attrs.Factory(dict)
    """Files that have to exist in the end."""
    prints: str = ""
    is_endless: bool = False
    """Whether to end the program once it has printed that."""
    then: str = ""
    """Code that uses what the example has defined."""
    again: dict[str, str] | None = None
    """What replaces `after` once the example has run twice, if it is meant to have an effect each time."""
    refusal: str = ""
    """The exception with which a second run ends."""


WITH_BUCKET = """import boto3
keys = {"aws_access_key_id": "any", "aws_secret_access_key": "any"}
s3 = boto3.client("s3", "us-east-1", endpoint_url=client.status()["s3_url"], **keys)
s3.create_bucket(Bucket="site")"""
SCENARIOS = {
    ("README.md", "invoices/"): Scenario(  # An operator has archived the first invoice.
        before={"invoices/2": "old"}, after={"invoices/2": "old", "invoices/3": "30 EUR"}, prints="invoice 3"
    ),
    ("client.md", '"counter"'): Scenario(before={"counter": "4"}, prints="b'5'"),
    ("client.md", "squares/"): Scenario(after={"squares/99": "9801"}, prints="b'144'"),
    ("client.md", "shop/currency"): Scenario(prints="shop/price b'3'\nshop/currency b'EUR'"),
    ("client.md", "video.mp4"): Scenario(
        given="from pathlib import Path; Path('video.mp4').write_bytes(video := b'frame' * 500_000)",
        then="assert Path('copy.mp4').read_bytes() == video",
    ),
    ("client.md", "drafts/"): Scenario(after={"letters/to do": "call the bank"}, prints="letters/to do call the bank"),
    ("client.md", "stock/apples"): Scenario(after={"stock/apples": "9"}),
    ("client.md", "orders/17"): Scenario(after={"orders/17": "paid"}),
    ("client.md", "client.put"): Scenario(
        before={"www/old": ""},
        given="from pathlib import Path; Path('public').mkdir(exist_ok=True); Path('public/a').write_text('new')",
        prints="['www/a'] ['www/old'] 0 3 []",
        then="assert Path('copy/a').read_text() == 'new'",
    ),
    ("client.md", "client.dump"): Scenario(before={"videos/a": "123456"}, prints="videos/a b'1234'"),
    ("client.md", "client.scan"): Scenario(before={"videos/a": "123", "videos/b": "45", "z": "6"}, prints="5 bytes"),
    ("files.md", "site/index.html"): Scenario(after={"site/index.html": "<h1>Hello</h1>"}, prints="text/html"),
    ("locks.md", "lock.check()"): Scenario(
        given="shops = ['north', 'south']; close_the_books = lambda shop, version: print(shop, version > 0)",
        prints="south True",
    ),
    ("locks.md", "except LockLostError"): Scenario(
        then="print(await client.read('books'))", prints="closed under lock"
    ),
    ("locks.md", "client.election"): Scenario(prints="b'host-a'"),
    ("locks.md", "client.campaign"): Scenario(before={"jobs/due/1": "a"}, after={"jobs/ready/1": "a"}),
    ("locks.md", "client.announce"): Scenario(prints="services/web/host-a"),
    ("locks.md", "report-lock"): Scenario(after={"report": "42 orders"}),
    ("locks.md", "async for leader"): Scenario(
        given="await client.write('scheduler', 'host-a', expires_in_seconds=600)",
        prints="send the jobs to host-a",
        is_endless=True,
    ),
    ("s3-web.md", "put_bucket_cors"): Scenario(
        given=WITH_BUCKET, then="print(s3.get_bucket_cors(Bucket='site')['CORSRules'])", prints="https://app.example"
    ),
    ("s3-web.md", "generate_presigned_post"): Scenario(
        given=WITH_BUCKET,
        then="import urllib3; urllib3.request('POST', form['url'], fields=form['fields'] | {'file': ('a.txt', 'hi')})",
        after={"site/uploads/a.txt": "hi"},
    ),
    ("temporary-keys.md", "get_federation_token"): Scenario(
        given=WITH_BUCKET
        + """
import os
os.environ.update(AWS_ACCESS_KEY_ID="any", AWS_SECRET_ACCESS_KEY="any", AWS_EC2_METADATA_DISABLED="true")
boto3.setup_default_session(**keys)
endpoint = s3.meta.endpoint_url""",
        then="""secrets = key["AccessKeyId"], key["SecretAccessKey"], key["SessionToken"]
browser = boto3.Session(*secrets).client("s3", "us-east-1", endpoint_url=endpoint)
browser.put_object(Bucket="site", Key="uploads/anna/a.txt", Body=b"hi")
try:
    browser.put_object(Bucket="site", Key="uploads/ben/a.txt")
except browser.exceptions.ClientError as error:
    print(error.response["Error"]["Code"])""",
        after={"site/uploads/anna/a.txt": "hi"},
        prints="AccessDenied",
    ),
    ("encryption.md", "TlsFiles"): Scenario(given="token = 'any'", then="print(client.write('a', 'x'))", prints="1"),
    ("transactions.md", "def move"): Scenario(
        before={"account/anna": "70", "account/bob": "30"},
        after={"account/anna": "60", "account/bob": "40"},
        again={"account/anna": "50", "account/bob": "50"},
    ),
    ("transactions.md", "read_all"): Scenario(before={"account/anna": "70", "account/bob": "30"}, prints="100"),
    ("transactions.md", "ledger"): Scenario(before={"paid/order-17": "30 EUR"}, prints="already recorded"),
    ("transactions.md", "stock-lock"): Scenario(
        before={"stock/apples": "10"}, after={"stock/apples": "7"}, again={"stock/apples": "4"}
    ),
    ("transactions.md", "shop/closed"): Scenario(
        after={"shop/orders": "3 apples\n", "shop/last-customer": "anna"}, again={"shop/orders": "3 apples\n" * 2}
    ),
    ("transactions.md", "changes.rename_all"): Scenario(
        before={"site/live/index": "old", "site/staged/index": "new"},
        after={"site/live/index": "new"},
        refusal="NoSuchFileError",
    ),
    ("watching.md", "config.snapshot()"): Scenario(prints="b'3' b'EUR'"),
    ("watching.md", "in group"): Scenario(prints="['shop/price', 'shop/currency']"),
    ("watching.md", "config.get("): Scenario(before={"shop/config": "red"}, prints="using b'red'", is_endless=True),
    ("watching.md", "last_version"): Scenario(
        given="last_version = client.write('orders/1', 'old'); client.write('orders/2', 'new'); handle = print",
        prints="orders/2",
        is_endless=True,
    ),
}
"""By the page, and a piece of text that only one of its blocks has."""
ELSEWHERE = [
    ("memcached.md", "FailoverCache"),
    ("memcached.md", "SignedInClient"),
    ("raft.md", "Messenger"),
    ("s3-tools.md", "import boto3"),
    ("s3-web.md", "generate_presigned_url"),
    ("webhooks.md", "HTTPServer"),
]
"""``test_memcached_examples.py``, ``test_messenger.py``, ``test_s3_recipes.py`` and ``test_webhooks.py`` run these."""
EXAMPLES = [
    (page.name, textwrap.dedent(match[3]))
    for page in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
    if page.name != "recipes.md"  # Its blocks form one module, which the tests in ../recipes run.
    if page.name != "extending.md"  # Its blocks extend the source; tests/project/test_extending.py runs the whole ones.
    for match in BLOCK.finditer(page.read_text())
]


def matches(key, page, code):
    return key[0] == page and key[1] in code


def program_of(code, scenario, cluster):
    """Return a whole program that talks to the cluster, and to nothing else."""
    assert not ANY_ADDRESS.search(CLIENT_ADDRESS.sub("", code)), "use 127.0.0.1:8080 to 8084 in examples"
    body = "\n".join([scenario.given, CLIENT_ADDRESS.sub(cluster.servers[0], code), scenario.then])
    if "fileserver" in code:
        return body
    head = "from fileserver.client import *\n"
    if compile(body, "example", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT).co_flags & inspect.CO_COROUTINE:
        head += f"import trio\nasync def main():\n  async with AsyncClient({cluster.servers}) as client:\n"
        return f"{head}{textwrap.indent(body, '    ')}\ntrio.run(main)"
    return f"{head}with Client({cluster.servers}) as client:\n{textwrap.indent(body, '    ')}"


@pytest.fixture(scope="module")
def shared_cluster():
    with testing.cluster() as cluster:
        yield cluster


@pytest.mark.quintet(tls=True)
@pytest.mark.parametrize(
    ("page", "code"),
    [each for each in EXAMPLES if not any(matches(key, *each) for key in ELSEWHERE)],
    ids=lambda value: value if value.endswith(".md") else "",
)
def test_example(page, code, request, tmp_path):
    scenario = next((value for key, value in SCENARIOS.items() if matches(key, page, code)), Scenario())
    cluster = request.getfixturevalue("quintet_cluster" if "ca.pem" in code else "shared_cluster")
    if cluster.tls:
        shutil.copy(cluster.tls.ca, tmp_path)
    (tmp_path / "example.py").write_text(program_of(code, scenario, cluster))
    module = ["pytest", "-p", "fileserver.pytest_plugin", "example.py"] if "def test_" in code else ["example"]
    # Only a new process shows that an example imports every submodule that it uses.
    environment = (
        os.environ | {"PYTHONUNBUFFERED": "1", "AWS_EC2_METADATA_DISABLED": "true"} | effort(FORKED, thorough={})
    )
    with Client(cluster.servers, tls=cluster.tls) as client:
        for file in client.list():
            client.delete(file.name, file.version)
        for name, content in scenario.before.items():
            client.write(name, content)
        with Process(
            [sys.executable, "-m", *module], cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True
        ) as process:
            if scenario.is_endless:
                assert any(scenario.prints in line for line in process.stdout)
                process.kill()
            else:
                output = process.stdout.read()
                assert process.wait() == 0, output
                assert scenario.prints in output
        assert {name: client.read(name).content.decode() for name in scenario.after} == scenario.after
        names = {file.name for file in client.list()}
        if scenario.is_endless or not names:
            return

        # A second run, as after a lost reply, must neither hang nor lose files.
        with Process(
            [sys.executable, "-m", *module], cwd=tmp_path, env=environment, stderr=subprocess.PIPE, text=True
        ) as process:
            errors = process.stderr.read()
            assert bool(process.wait()) == bool(scenario.refusal), errors
            assert scenario.refusal in errors
        assert names <= {file.name for file in client.list()}
        expected = scenario.again or scenario.after
        assert {name: client.read(name).text for name in expected} == expected


@pytest.mark.parametrize(
    ("page", "code"),
    [(page, code) for page, code in EXAMPLES if TAKES_LOCK.search(code)],
    ids=lambda value: value if value.endswith(".md") else "",
)
def test_an_example_waits_while_somebody_else_holds_its_lock(page, code, shared_cluster, tmp_path):
    scenario = next((value for key, value in SCENARIOS.items() if matches(key, page, code)), Scenario())
    lock = ast.literal_eval(TAKES_LOCK.search(code)[1])
    (tmp_path / "example.py").write_text(program_of(code, scenario, shared_cluster))
    with Client(shared_cluster.servers) as client:
        for file in client.list():
            client.delete(file.name, file.version)
        for name, content in scenario.before.items():
            client.write(name, content)
        command = [sys.executable, "-m", "example"]
        assert scenario.prints in run_behind_holder(client, lock, command, cwd=tmp_path, env=os.environ | FORKED)
        assert {name: client.read(name).text for name in scenario.after} == scenario.after


@pytest.mark.parametrize("key", [*SCENARIOS, *ELSEWHERE], ids=" ".join)
def test_each_scenario_has_one_example(key):
    assert sum(matches(key, *each) for each in EXAMPLES) == 1


def test_no_python_hides_in_other_blocks():
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        rest = BLOCK.sub("", page.read_text())
        assert not re.search(r"^\s*(>>> |from \S+ import |import \w+$|(async )?with \w+[.(].*:$)", rest, re.MULTILINE)
