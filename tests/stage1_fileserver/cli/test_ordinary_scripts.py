"""No guard stops an ordinary script: each runs twice, without a terminal or ``--yes``, and leaves the right files.

A script has one command per line. ``fs`` runs in this process, after a shell has expanded its arguments, and may have a
pipe before it or ``> FILE`` after it. Other lines go to the shell. ``$B`` is the script's own bucket, and ``$RUN`` is 1
or 2. Each script starts in a directory that contains `TREE`.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from fileserver.client import Client
from tests.support.programs import invoke
from tests.support.without_raft import Server, server_without_raft

pytestmark = pytest.mark.full

TREE = {
    "dist/index.html": "home",
    "dist/css/app.css": "css",
    "conf/app.conf": "port=80",
    "token": "q7Zp2Lx9Vb4Nc8Rt1Ky6Hd3Wm",
}
ROOT_TOKEN = b"Jd8sK2mQ5xW9vB3nR7tY1cF6h"
SUMMARY = re.compile(r"(as of version|reverted|undid the changes to|versions and deletions purged from) .*")
"""The other commands print their summaries on standard output."""
FS_LINE = re.compile(r"(?:(?P<producer>.+) \| )?fs (?P<arguments>.+?)(?: > (?P<output>[\w./$-]+))?")


@dataclass(frozen=True)
class Script:
    """Commands, and the files that they leave in the bucket, in the directory ``out`` and on the second cluster."""

    lines: str
    stored: dict[str, str]
    out: dict[str, str] = field(default_factory=dict)
    copied: dict[str, str] = field(default_factory=dict)


def site(folder: str = "") -> dict[str, str]:
    return {f"{folder}index.html": "home", f"{folder}css/app.css": "css"}


SCRIPTS = {
    # Deploys and static sites
    "deploy-in-place": Script(
        """echo js > dist/app-$RUN.js; rm -f dist/app-$((RUN - 1)).js
        fs put dist $B/ --delete""",
        site() | {"app-2.js": "js"},
    ),
    "deploy-from-scratch": Script(
        """fs rm -rf $B/
        fs mkdir -p $B
        fs put dist/ $B/""",
        site(),
    ),
    "deploy-with-a-glob": Script("fs put dist/* $B/", site()),
    "deploy-with-a-dot": Script("fs put ./dist/. $B/www --delete", site("www/")),
    "deploy-by-swapping": Script(
        """fs mkdir -p $B/live
        fs put dist $B/new/
        fs rm -rf $B/old
        fs mv $B/live $B/old
        fs mv $B/new $B/live""",
        site("live/") | site("old/"),
    ),
    "deploy-releases-with-a-pointer": Script(
        """fs put dist $B/releases/v1.$RUN/
        fs write $B/current v1.$RUN
        fs rm -rf $B/releases/v1.$((RUN - 1))""",
        site("releases/v1.2/") | {"current": "v1.2"},
    ),
    "deploy-pointer-named-like-a-local-file": Script(
        """echo app > app-$RUN.tar.gz
        fs put app-$RUN.tar.gz $B/
        fs write $B/LATEST app-$RUN.tar.gz""",
        {"app-1.tar.gz": "app", "app-2.tar.gz": "app", "LATEST": "app-2.tar.gz"},
    ),
    "deploy-beside-uploads": Script(
        """fs write $B/uploads/$RUN.jpg photo
        fs put dist $B/ --delete --exclude /uploads""",
        site() | {"uploads/1.jpg": "photo", "uploads/2.jpg": "photo"},
    ),
    "deploy-with-gitignore": Script(
        r"""printf '# secrets\n.env\n/node_modules/\n*.py[cod]\n!keep.pyc\n**/tmp/**\n' > dist/.gitignore
        echo x > dist/.env
        fs put dist $B/ --delete --exclude-from dist/.gitignore --exclude .git --exclude .gitignore""",
        site(),
    ),
    "deploy-assets-before-pages": Script(
        """fs put dist $B/ --exclude '*.html'
        fs put dist $B/ --delete""",
        site(),
    ),
    "deploy-after-a-dry-run": Script(
        """fs put dist $B/ --delete --dry-run
        fs put dist $B/ --delete -v""",
        site(),
    ),
    "deploy-drops-a-folder-named-like-the-source": Script(
        """mkdir -p docs; echo api > docs/api.html
        fs put docs $B/docs/ --delete
        fs put dist $B/ --delete --exclude /docs""",
        site() | {"docs/api.html": "api"},
    ),
    "deploy-promotes-staging": Script(
        """fs put dist $B/staging/ --delete
        fs cp -r $B/staging/ $B/production/""",
        site("staging/") | site("production/"),
    ),
    "deploy-with-versioning": Script(
        """fs keep $B/ --days 30
        fs put dist $B/new/
        fs rm -rf $B/live/
        fs mv $B/new/ $B/live/""",
        site("live/"),
    ),
    "deploy-with-a-maintenance-flag": Script(
        """fs write $B/maintenance ''
        fs put dist $B/www/ --delete
        fs rm $B/maintenance""",
        site("www/"),
    ),
    "deploy-with-odd-names": Script(
        """mkdir -p odd; echo a > 'odd/a b.txt'; echo b > 'odd/100%.txt'; echo c > 'odd/[id].js'; echo d > 'odd/x%20y'
        fs put odd $B/ --delete
        fs get $B/ out --delete""",
        {"a b.txt": "a", "100%.txt": "b", "[id].js": "c", "x%20y": "d"},
        out={"a b.txt": "a", "100%.txt": "b", "[id].js": "c", "x%20y": "d"},
    ),
    "deploy-and-roll-back": Script(
        """fs keep $B/ --days 7
        fs put dist $B/ --delete
        fs write $B/release good > version
        fs write $B/index.html broken
        fs write $B/extra.js broken
        fs revert -r $B/ --at $(cat version)""",
        site() | {"release": "good"},
    ),
    "deploy-and-undo": Script(
        """fs put dist $B/ --delete
        fs write $B/index.html broken > version
        fs rm -r $B/css
        fs undo $B/ --since $(cat version)""",
        site(),
    ),
    # Mirrors and configuration
    "mirror-follows-deletions": Script(
        """fs write $B/$RUN.conf on
        fs rm -f $B/$((RUN - 1)).conf
        fs get $B/ out --delete""",
        {"2.conf": "on"},
        out={"2.conf": "on"},
    ),
    "mirror-of-a-folder-that-empties": Script(
        """fs write $B/bans/host yes
        fs get $B/bans/ out --delete
        fs rm $B/bans/host
        fs get $B/bans/ out --delete""",
        {},
    ),
    "mirror-of-a-new-folder": Script(
        """fs mkdir -p $B/conf.d
        fs get $B/conf.d out --delete""",
        {},
    ),
    "mirror-keeps-local-settings": Script(
        """mkdir -p out; echo mine > out/local.conf
        fs put conf $B/
        fs get $B/ out --delete --exclude local.conf""",
        {"app.conf": "port=80"},
        out={"app.conf": "port=80", "local.conf": "mine"},
    ),
    "mirror-of-several-folders": Script(
        """fs put conf dist $B/ --delete
        fs get $B/conf $B/dist out/ --delete""",
        site("dist/") | {"conf/app.conf": "port=80"},
        out=site("dist/") | {"conf/app.conf": "port=80"},
    ),
    "mirror-switches-releases": Script(
        """fs write $B/v$RUN/app-$RUN code
        fs get $B/v$RUN/ out --delete""",
        {"v1/app-1": "code", "v2/app-2": "code"},
        out={"app-2": "code"},
    ),
    "config-push-and-reload": Script(
        """echo port=8$RUN > conf/app.conf
        fs put conf $B/ --delete
        fs get $B/ out --delete --exec 'cp out/app.conf out/loaded'""",
        {"app.conf": "port=82"},
        out={"app.conf": "port=82", "loaded": "port=82"},
    ),
    "config-saved-before-a-change": Script(
        """fs put conf/app.conf $B/app.conf
        fs cp $B/app.conf $B/app.conf.bak
        echo port=9$RUN | fs write $B/app.conf.tmp
        fs mv $B/app.conf.tmp $B/app.conf""",
        {"app.conf": "port=92", "app.conf.bak": "port=80"},
    ),
    "config-edited-with-cas": Script(
        """fs write $B/app.conf --file conf/app.conf > version
        fs read $B/app.conf > old.conf
        sed s/80/443/ old.conf | fs cas $B/app.conf $(cat version)""",
        {"app.conf": "port=443"},
    ),
    "config-renewed-certificate": Script(
        """mkdir -p out; echo pem$RUN > archive$RUN.pem; ln -sf archive$RUN.pem cert.pem
        fs put cert.pem $B/tls/
        fs get $B/tls/cert.pem out/cert.pem""",
        {"tls/cert.pem": "pem2"},
        out={"cert.pem": "pem2"},
    ),
    "config-values-that-look-like-paths": Script(
        """fs write $B/root /srv/www
        fs write $B/upstream s3://assets/
        fs write $B/hosts '*'
        fs write $B/build dist""",
        {"root": "/srv/www", "upstream": "s3://assets/", "hosts": "*", "build": "dist"},
    ),
    # Spools, logs and caches
    "spool-drained-by-folder": Script(
        """fs write $B/in/job$RUN work
        fs mv $B/in/ $B/working/
        fs get $B/working/ out
        fs rm -r $B/working/""",
        {},
        out={"job1": "work", "job2": "work"},
    ),
    "spool-drained-by-listing": Script(
        """fs write "$B/in/job $RUN" work
        fs ls $B/in/ > jobs
        fs mv $B/in/$(cat jobs) $B/done/""",
        {"done/job 1": "work", "done/job 2": "work"},
    ),
    "spool-with-nothing-to-fetch": Script(
        """fs mkdir -p $B/in $B/done
        fs ls $B/in/
        fs get $B/in/ out""",
        {},
    ),
    "spool-with-nothing-to-send": Script(
        """mkdir -p outbox; if [ $RUN = 1 ]; then echo mail > outbox/1.eml; fi
        fs put outbox $B/
        rm -f outbox/*""",
        {"1.eml": "mail"},
    ),
    "spool-with-a-done-marker": Script(
        """fs put conf $B/batch$RUN/
        true | fs write --empty $B/batch$RUN/_SUCCESS""",
        {"batch1/app.conf": "port=80", "batch1/_SUCCESS": "", "batch2/app.conf": "port=80", "batch2/_SUCCESS": ""},
    ),
    "logs-appended": Script(
        """echo line$RUN | fs append $B/web.log
        true | fs append $B/web.log""",
        {"web.log": "line1\nline2"},
    ),
    "logs-rotated": Script(
        """fs append $B/app.log day$RUN
        fs mv $B/app.log $B/app.log.1
        : > empty
        fs write $B/app.log --file empty""",
        {"app.log": "", "app.log.1": "day2"},
    ),
    "logs-shipped-with-a-glob": Script(
        """mkdir -p log; echo old > log/app.$RUN.gz; echo live > log/app.log
        fs put log/*.gz $B/web1/2026-05-04T09:00/""",
        {"web1/2026-05-04T09:00/app.1.gz": "old", "web1/2026-05-04T09:00/app.2.gz": "old"},
    ),
    "logs-shipped-by-pattern": Script(
        """mkdir -p log; echo text > log/app.log; echo 1 > log/app.pid
        fs put log $B/ --exclude '*' --exclude '!*.log'""",
        {"app.log": "text"},
    ),
    "logs-named-like-journals": Script(
        """echo a > sales; echo b > sales-journal
        fs put sales-journal $B/
        fs put sales $B/
        fs mv $B/sales $B/sales.old""",
        {"sales.old": "a", "sales-journal": "b"},
    ),
    "cache-refreshed": Script(
        """echo rates$RUN | fs write --expires 1h $B/cache:rates
        fs touch $B/cache:rates 2h
        fs write --keep-expiry $B/cache:rates new$RUN""",
        {"cache:rates": "new2"},
    ),
    "cache-for-a-year": Script("fs write --expires 31536000 $B/logo png", {"logo": "png"}),
    "cache-flushed": Script(
        """fs rm -rf $B/cache/ $B/tmp/
        fs write $B/cache/$RUN hit
        fs write $B/cache2 other""",
        {"cache/2": "hit", "cache2": "other"},
    ),
    "cache-of-a-build": Script(
        """fs mkdir -p $B/deps
        fs get $B/deps/ out
        echo lib > out/lib$RUN; rm -f out/lib$((RUN - 1))
        fs put out $B/deps/ --delete""",
        {"deps/lib2": "lib"},
        out={"lib2": "lib"},
    ),
    "counter-of-builds": Script(
        """fs incr $B/build > number
        fs write $B/builds/$(cat number) passed""",
        {"build": "2", "builds/1": "passed", "builds/2": "passed"},
    ),
    # Dumps, migrations and clean-ups
    "dump-with-a-latest-copy": Script(
        """echo sql$RUN | fs write --expires 30d $B/db-$RUN.sql
        fs cp $B/db-$RUN.sql $B/latest.sql""",
        {"db-1.sql": "sql1", "db-2.sql": "sql2", "latest.sql": "sql2"},
    ),
    "dump-with-limited-versions": Script(
        """fs keep $B/ --versions 1
        echo a$RUN | fs write $B/db.sql
        echo b$RUN | fs write $B/db.sql""",
        {"db.sql": "b2"},
    ),
    "dump-under-a-locked-rule": Script(
        """fs keep $B/ --days 7 --lock
        echo sql$RUN | fs write $B/db.tmp
        fs mv $B/db.tmp $B/db.sql""",
        {"db.sql": "sql2"},
    ),
    "dump-directories-rotated": Script(
        """rm -rf dumps; mkdir -p dumps/day$RUN; echo sql > dumps/day$RUN/db.sql
        fs put dumps $B/ --delete""",
        {"day2/db.sql": "sql"},
    ),
    "dump-to-a-folder-of-its-name": Script(
        """mkdir -p day$RUN; echo sql > day$RUN/db.sql
        fs put day$RUN $B/day$RUN/ --delete""",
        {"day1/db.sql": "sql", "day2/db.sql": "sql"},
    ),
    "migration-by-copying": Script(
        """fs put dist $B/v1/
        fs cp -a $B/v1/ $B/v2/
        fs rm -r $B/v1""",
        site("v2/"),
    ),
    "migration-into-an-archive": Script(
        """fs write $B/day$RUN/report text
        fs mkdir -p $B/archive
        fs mv $B/day$RUN $B/archive""",
        {"archive/day1/report": "text", "archive/day2/report": "text"},
    ),
    "migration-out-of-a-quota": Script(
        """fs quota $B/inbox/ --bytes 1G
        fs write $B/inbox/$RUN mail
        fs mv $B/inbox/ $B/read/""",
        {"read/1": "mail", "read/2": "mail"},
    ),
    "migration-to-another-cluster": Script(
        """fs write $B/$RUN data
        fs copy $B/ --to $STANDBY""",
        {"1": "data", "2": "data"},
        copied={"1": "data", "2": "data"},
    ),
    "nightly-copy-with-deletions": Script(
        """fs write $B/day$RUN data
        fs write $B/state $RUN
        fs rm -f $B/day$((RUN - 1))
        fs copy $B/ --to $STANDBY --delete
        fs copy $B/ --to $STANDBY --check""",
        {"day2": "data", "state": "2"},
        copied={"day2": "data", "state": "2"},
    ),
    "nightly-copy-of-a-spool": Script(
        """fs write $B/job work
        fs copy "$B/*" --to $STANDBY --delete
        fs rm $B/job
        fs copy "$B/*" --to $STANDBY --delete""",
        {},
    ),
    "clean-up-by-listing": Script(
        """fs write "$B/tmp-a b" x
        fs write $B/keep x
        fs list "$B/tmp-*" > listed
        fs rm -f $(grep -o "$B/[^[:space:]]*" listed) $B/missing""",
        {"keep": "x"},
    ),
    "clean-up-of-a-customer": Script(
        """fs keep $B/ --days 30
        fs write $B/customers/$RUN/address street
        fs rm -r $B/customers/$RUN
        fs purge -r $B/customers/$RUN""",
        {},
    ),
    "report-of-usage": Script(
        """fs put dist $B/
        fs du -sh $B
        fs ls -lR $B
        fs log $B/ --since 1h
        fs versions $B/index.html
        fs cat $B/index.html $B/css/app.css""",
        site(),
    ),
    # Locks
    "locked-job": Script(
        """mkdir -p out
        fs lock --wait 0 $B/nightly sh -c 'echo ran >> out/log'""",
        {},
        out={"log": "ran\nran"},
    ),
    "locked-build-in-the-deployed-folder": Script(
        """fs lock --wait 5m --lease 30s $B/.lock cp conf/app.conf dist/
        fs put dist $B/ --delete""",
        site() | {"app.conf": "port=80"},
    ),
    # Provisioning
    "provision-a-team": Script(
        """fs mkdir -p $B/team
        fs quota $B/team/ --bytes 10GiB --files 10k
        fs keep $B/team/ --days 30
        fs keep $B/team/tmp/ --leave-out
        fs users add team --write $B/team/ --from token
        fs users --path $B/team/""",
        {},
    ),
    "provision-before-any-file": Script(
        """fs users set reader --read $B/reports/ --read "$B/log*"
        fs users grant reader --write $B/inbox/ --write $B/session:
        fs users grant reader --remove --write $B/inbox/
        fs users grant anyone --read $B/public/""",
        {},
    ),
    "provision-removes-old-settings": Script(
        """fs keep $B/old/ --off --if-exists
        fs quota $B/old/ --none
        fs rm -rf $B/old/""",
        {},
    ),
    "provision-lengthens-a-rule": Script(
        """fs keep $B/ --days $((RUN * 30))
        fs write $B/a 1
        fs write $B/a 2""",
        {"a": "2"},
    ),
    # Backups
    "backup-to-one-file": Script(
        """fs write $B/a $RUN
        fs backup nightly.qb --overwrite
        fs restore nightly.qb --check
        fs rm $B/a
        fs restore nightly.qb --only $B/""",
        {"a": "2"},
    ),
    "backup-rotated-and-rehearsed": Script(
        """fs write $B/shop/a $RUN
        fs backup --into backups --keep 1 --then true
        fs restore backups/latest --only $B/shop/ --into $B/drill/ --overwrite""",
        {"shop/a": "2", "drill/a": "2"},
    ),
    "backup-resets-a-demo": Script(
        """fs put dist $B/
        fs backup demo-$RUN.qb
        fs write $B/index.html defaced
        fs restore demo-1.qb --only $B/index.html --exact --overwrite""",
        site(),
    ),
}


@contextmanager
def server_with_an_admin() -> Iterator[Server]:
    with server_without_raft() as running:
        fs(running, "users", "add", "root", "--admin", "", "--from", "-", content=ROOT_TOKEN, user="operator")
        fs(running, "members", "restrict")  # As after init. Otherwise keep --lock rightly warns.
        yield running


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with server_with_an_admin() as running:
        yield running


@pytest.fixture(scope="module")
def standby() -> Iterator[Server]:
    with server_with_an_admin() as running:
        yield running


def fs(server: Server, *arguments: str | Path, content: bytes = b"", user: str = "root") -> bytes:
    token = ROOT_TOKEN.decode() if user == "root" else server.operator(server.address())[1]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUINTET_TOKEN", token)
        done = invoke("fs", "--servers", server.servers[0], "--user", user, *arguments, content=content)
    complaints = [line for line in done.stderr.decode().splitlines() if not SUMMARY.fullmatch(line)]
    assert (done.returncode, complaints) == (0, []), (arguments, done.stderr)
    return done.stdout


def shell(line: str) -> bytes:
    return subprocess.run(["sh", "-ec", line], stdout=subprocess.PIPE, check=True, timeout=60).stdout


def run(server: Server, line: str) -> None:
    parts = FS_LINE.fullmatch(line)
    if parts is None:
        shell(line)
        return
    content = shell(parts["producer"]) if parts["producer"] else b""
    arguments = shell(rf"printf '%s\0' {parts['arguments']}").decode().split("\0")[:-1]
    output = fs(server, *arguments, content=content)
    if parts["output"]:
        Path(parts["output"]).write_bytes(output)


def local_files(directory: Path) -> dict[str, str]:
    files = (path for path in directory.rglob("*") if path.is_file())
    return {path.relative_to(directory).as_posix(): path.read_text().strip() for path in files}


def stored_files(server: Server, bucket: str) -> dict[str, str]:
    with Client(server.servers, auth=("root", ROOT_TOKEN.decode())) as client:
        paths = [file.path for file in client.list(f"{bucket}/") if not file.path.endswith("/")]
        return {path.removeprefix(f"{bucket}/"): client.read(path).content.decode().strip() for path in paths}


@pytest.mark.parametrize("name", SCRIPTS)
def test_an_ordinary_script_runs_twice_without_complaint(
    name: str, server: Server, standby: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = SCRIPTS[name]
    monkeypatch.chdir(tmp_path)
    for path, content in TREE.items():
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        Path(path).write_text(content)
    monkeypatch.setenv("B", name)
    monkeypatch.setenv("STANDBY", standby.servers[0])
    monkeypatch.setenv("QUINTET_TO_USER", "root")
    monkeypatch.setenv("QUINTET_TO_TOKEN", ROOT_TOKEN.decode())

    for number in ("1", "2"):
        monkeypatch.setenv("RUN", number)
        for line in script.lines.splitlines():
            run(server, line.strip())

    assert stored_files(server, name) == script.stored
    assert stored_files(standby, name) == script.copied
    assert local_files(Path("out")) == script.out
