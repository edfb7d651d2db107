"""Print what a checkout offers to programs and to other servers, one fact per line.

Facts are phrased so that a compatible change only adds lines. Python names and fields of the status are recorded only
if the manual has them. docs/development/releases.md says how to record a release. Arguments limit the record to some
subjects.
"""

# ruff: noqa: PLC0415 - each subject imports only what it needs

from __future__ import annotations

import inspect
import json
import re
import sys
from contextlib import closing
from enum import Enum
from http.client import HTTPConnection
from importlib import import_module
from pathlib import Path
from typing import get_args

import attrs
import click

ROOT = Path(__file__).parents[3]
PUBLIC_MODULES = ("fileserver.client", "fileserver.testing", "raftnode.messenger")
HANDED_OUT = ("Lock", "Watch", "Transaction", "Mirror", "Election", "Announcement")
"""Programs get these from a client, so their constructors aren't public."""
FORMER_NAMES = {"ProgressRecord": "StandbyRecord"}
"""The name of a class isn't stored, so it may change."""


def commands():
    from fileserver.model.commands import DECLARATIONS
    from fileserver.model.versions import SUPPORTED_VERSION

    yield from (f"cluster version {number}" for number in range(1, SUPPORTED_VERSION + 1))
    for kind, declared in DECLARATIONS.items():
        fields = ", ".join(f"{field.name}: {field.type}" for field in attrs.fields(kind))
        yield f"command {declared.tag} since {declared.since} ({fields})"


def stored_fields():
    from fileserver.model.access.users import OldSecret
    from fileserver.model.attributes.metadata_table import Origin
    from fileserver.model.formats.record_kinds import KINDS
    from fileserver.model.keeping.kept import Gap, Instant
    from fileserver.model.keeping.lifecycle import LifecycleRule
    from fileserver.model.s3.buckets import BucketSettings
    from fileserver.model.schema import Schema
    from fileserver.store.tables.kept.row import Row

    yield from (f"stored kind {word}" for word in KINDS)
    kinds = [*KINDS.values(), Origin, Row, OldSecret, LifecycleRule, BucketSettings, Gap, Instant]
    while kinds:
        kind = kinds.pop()
        name = FORMER_NAMES.get(kind.__name__, kind.__name__)
        for field in Schema(kind, without=("content", "origin")).fields.values():
            yield f"stored field {name}.{field.stored_name} since {field.since}"
            kinds += filter(is_record, (field.kind, *get_args(field.kind)))


def is_record(kind):
    return isinstance(kind, type) and (attrs.has(kind) or hasattr(kind, "_fields"))


def requests():
    from fileserver.protocol.grammar import GRAMMAR

    for syntax in GRAMMAR.values():
        words = re.sub(r"[][]", "", syntax.usage).split()
        yield from (f"request {' '.join(words[: count + 1])}" for count in range(syntax.required, len(words)))
        yield from (f"request {words[0]} after {prefix}" for prefix in ("once", "flags") if getattr(syntax, prefix))


def reasons():
    from fileserver.model.errors import Reason
    from fileserver.protocol.replies import RELEASED_SENTENCES

    return (f"reason {reason.name}: {RELEASED_SENTENCES.get(reason, reason.value)}" for reason in Reason)


def configuration():
    from fileserver.config import parse_config

    facts = []

    def note_keys(frame, event, _):
        if event == "call" and frame.f_code.co_name == "check_keys":
            found = frame.f_locals
            where = found["where"] or "the top"
            facts.extend(f"key {key} at {where}" for key in (*found["required"], *found["optional"]))
            facts.append(f"keys required at {where}: {sorted(found['required'])}")

    server = {"id": 1, "client": "127.0.0.1:1", "http": "127.0.0.1:2", "peer": "127.0.0.1:3"}
    files = {"cert": "a", "key": "b", "ca": "c"}
    sys.setprofile(note_keys)  # The parser's calls are the only list of all keys.
    try:
        parse_config(json.dumps({"cluster": "a", "servers": [server], "tls": {**files, "client": files}}))
    finally:
        sys.setprofile(None)
    return facts


def options():
    def of(words, command):
        yield f"program {words}"
        for option in (each for each in command.params if isinstance(each, click.Option)):
            yield from (f"program {words} {name}{'' if option.is_flag else ' VALUE'}" for name in option.opts)
        for name in getattr(command, "commands", ()):
            yield from of(f"{words} {name}", command.commands[name])

    for program in ("fs", "fileserver", "start_cluster"):
        yield from of(program, import_module(f"fileserver.cli.{program}").main)


def python():
    def of(name, member):
        yield f"python {name}"
        if inspect.isfunction(member):
            for position, parameter in enumerate(inspect.signature(member).parameters.values()):
                if parameter.kind is parameter.POSITIONAL_OR_KEYWORD and parameter.name != "self":
                    yield f"python {name} takes {parameter.name} at {position}"
                if parameter.default is not parameter.empty:
                    yield f"python {name} needs no {parameter.name}"
        elif inspect.isclass(member) and member.__module__ != "builtins" and not issubclass(member, Enum):
            ours = [base for base in member.__mro__ if base.__module__.startswith(("fileserver", "raftnode"))]
            for inner in {each for base in ours for each in vars(base) if each[0] != "_" or each == "__init__"}:
                if inner != "__init__" or not name.endswith(HANDED_OUT):
                    yield from of(f"{name}.{inner}", getattr(member, inner))

    for module in map(import_module, PUBLIC_MODULES):
        own = [name for name, each in vars(module).items() if getattr(each, "__module__", "") == module.__name__]
        for name in getattr(module, "__all__", [name for name in own if name[0] != "_"]):
            yield from of(f"{module.__name__}.{name}", getattr(module, name))


def served():
    from fileserver.testing import cluster

    def get(path, port="http"):
        with closing(HTTPConnection(str(running.address(port=port)), timeout=60)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode()

    with cluster(metric_names=True) as running:
        for path, methods in json.loads(get("/openapi.json"))["paths"].items():
            yield from (f"route {path} {key}" for key in methods if key != "parameters")
        get("/", "s3")
        yield from (f"status {key}" for key in json.loads(get("/status")))
        yield from (f"metric {each}" for each in re.findall(r"^# TYPE (quintet_.*)", get("/metrics"), re.MULTILINE))


SUBJECTS = {
    each.__name__: each for each in (commands, stored_fields, requests, reasons, configuration, options, python, served)
}


def facts(subjects=SUBJECTS):
    """Return the facts of the checkout that is being imported."""
    return {fact for subject in subjects for fact in SUBJECTS[subject]()}


def words_of_manual():
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md"), *(ROOT / "docs/examples").glob("*.py")]
    for_users = (page for page in pages if page.parent.name != "development")
    return {word for page in for_users for word in re.findall(r"\w+", page.read_text())}


def names_in(fact):
    """Return the names that the manual must have for a fact to be promised."""
    match fact.split():
        case ["status", key]:
            return {key}
        case ["python", path, "takes", parameter, "at", _] | ["python", path, "needs", "no", parameter]:
            return {*names_in(f"python {path}"), parameter}
        case ["python", path]:
            return {path.removesuffix(".__init__").rpartition(".")[2]}
    return set()


def promised(offered):
    """Return the facts that the record keeps."""
    words = words_of_manual()
    return {fact for fact in offered if names_in(fact) <= words}


if __name__ == "__main__":
    sys.stdout.writelines(f"{fact}\n" for fact in sorted(promised(facts(sys.argv[1:] or SUBJECTS))))
