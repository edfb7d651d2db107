"""Imports point one way: lab -> fileserver -> raftnode -> statemachine, and within these from folder to folder."""

import ast
import re
import sys
from collections.abc import Iterator
from functools import cache
from graphlib import TopologicalSorter
from itertools import chain
from pathlib import Path

import pytest

pytestmark = pytest.mark.full

ROOT = Path(__file__).resolve().parents[2]
LAYERS = ("statemachine", "raftnode", "fileserver", "lab")
"""Each may import itself and those before it."""
FOLDERS = {
    "fileserver": (
        "build",
        "lazy",
        "platforms",
        "config",
        "model",
        "protocol",
        "client",
        "host",
        "mount",
        "gateway",
        "webhooks",
        "store",
        "backup",
        "server",
        "local_cluster",
        "setup",
        "systemd",
        "testing",
        "pytest_plugin",
        "cli",
    ),
    "fileserver.config": (
        "addresses",
        "text_files",
        "checks",
        "tls",
        "servers",
        "cluster",
        "json_format",
        "list_format",
        "loading",
    ),
    "fileserver.store": (
        "refused",
        "meter",
        "content",
        "tables",
        "state",
        "invariants",
        "formats",
        "queries",
        "commands",
        "store",
    ),
    "fileserver.client": (
        "errors",
        "core",
        "drivers",
        "history",
        "selection",
        "watches",
        "locks",
        "file_revert",
        "undo",
        "operations",
        "transfer",
        "client",
    ),
    "fileserver.server": (
        "service",
        "frontends",
        "blobs",
        "resources",
        "certificates",
        "backend",
        "exposure",
        "directory",
        "monitoring",
        "http",
        "member",
        "audit_log",
        "ports",
        "server",
    ),
    "fileserver.gateway": (
        "asyncio_channel",
        "asyncio_driver",
        "upstreams",
        "http",
        "listing_slots",
        "s3",
        "rest",
        "serving",
    ),
    "fileserver.cli": (
        "terminal",
        "common",
        "fs_commands",
        "server_directories",
        "fileserver_check_config",
        "fileserver_check",
        "fileserver_recover",
        "fileserver_setup",
        "fs",
        "fileserver",
    ),
    "raftnode": (
        "buffers",
        "histogram",
        "containment",
        "runtime",
        "attachments",
        "versions",
        "cluster_id",
        "cluster_clock",
        "pacing",
        "eventloop",
        "network",
        "storage",
        "sessions",
        "disk_tasks",
        "node",
    ),
    "raftnode.network": (
        "proposals",
        "codec",
        "frames",
        "links",
        "tls",
        "inbox",
        "outbox",
        "handshake",
        "peer",
        "sockets",
        "transport",
    ),
    "statemachine": ("interface", "state", "roles", "raft"),
    "statemachine.roles": ("role", "following", "candidacy", "leader"),
}
"""Folders and modules of a package, lowest first. Each may import those before it."""
PURE_FORBIDS = {
    "asyncio",
    "io",
    "logging",
    "os",
    "pathlib",
    "select",
    "selectors",
    "socket",
    "subprocess",
    "threading",
    "time",
}
"""Standard modules that would bring the outside world into the pure core."""


def modules(package: str) -> Iterator[Path]:
    yield from sorted((ROOT / package).rglob("*.py"))


@cache
def import_statements(path: Path) -> list[ast.Import | ast.ImportFrom]:
    return [each for each in ast.walk(ast.parse(path.read_text())) if isinstance(each, ast.Import | ast.ImportFrom)]


def imports(path: Path, *, with_names: bool = False) -> Iterator[tuple[int, str]]:
    """Every import anywhere in a file, those within functions included: its line and the module's full name.

    With ``with_names``, also ``module.name`` for each imported name, which may be a module itself.
    """
    for node in import_statements(path):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield node.lineno, alias.name
        else:
            assert node.level == 0, f"{path}:{node.lineno}: a relative import"
            yield node.lineno, node.module or ""
            if with_names:
                yield from ((node.lineno, f"{node.module}.{alias.name}") for alias in node.names)


def findings(package: str, is_allowed: object) -> list[str]:
    assert callable(is_allowed)
    return [
        f"{path.relative_to(ROOT)}:{line}: imports {name}"
        for path in modules(package)
        for line, name in imports(path)
        if not is_allowed(name)
    ]


@pytest.mark.parametrize("package", LAYERS)
def test_no_import_points_back(package: str) -> None:
    later = {*LAYERS[LAYERS.index(package) + 1 :], "tests", "bin"}
    assert findings(package, lambda name: name.split(".")[0] not in later) == []


@pytest.mark.parametrize("package", FOLDERS)
def test_no_import_points_to_a_later_folder(package: str) -> None:
    folders = FOLDERS[package]
    place_of = ROOT.joinpath(*package.split("."))
    found = []
    for place, folder in enumerate(folders):
        later = {f"{package}.{each}" for each in folders[place + 1 :]}
        paths = [each for each in (place_of / f"{folder}.py", *(place_of / folder).rglob("*.py")) if each.exists()]
        assert paths, f"{package}.{folder} doesn't exist"
        found += [
            f"{path.relative_to(ROOT)}:{line}: imports {name}"
            for path in paths
            for line, name in imports(path, with_names=True)
            if any(f"{name}.".startswith(f"{each}.") for each in later)
        ]
    assert found == []


def test_every_part_of_the_product_has_a_place_in_the_order() -> None:
    parts = {path.relative_to(ROOT / "fileserver").parts[0].removesuffix(".py") for path in modules("fileserver")}
    assert parts - {"__init__", "__main__"} == set(FOLDERS["fileserver"])


def test_an_import_inside_a_function_is_seen(tmp_path: Path) -> None:
    path = tmp_path / "late.py"
    path.write_text("def late():\n    from fileserver import store\n")
    assert (2, "fileserver.store") in imports(path, with_names=True)


def test_the_store_imports_only_the_model() -> None:
    allowed = ("fileserver.model.", "fileserver.store.")
    found = findings("fileserver/store", lambda name: "fileserver" not in name or f"{name}.".startswith(allowed))
    assert found == []


def test_the_two_processes_share_only_what_is_below_them() -> None:
    assert findings("fileserver/server", lambda name: not f"{name}.".startswith("fileserver.gateway.")) == []


def test_programs_use_only_the_public_interface_of_the_client() -> None:
    private = ("fileserver.client.core.", "fileserver.client.drivers.")
    found = [
        each for top in ("fileserver", "lab") for each in findings(top, lambda it: not f"{it}.".startswith(private))
    ]
    assert [each for each in found if "client/transfer/" in each or not each.startswith("fileserver/client/")] == []


def test_no_modules_import_each_other_in_a_circle() -> None:
    graph = {}
    for package in LAYERS:
        for path in modules(package):
            name = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
            graph[name] = {each for _, each in imports(path, with_names=True)}
    sorter = TopologicalSorter({name: imported & graph.keys() - {name} for name, imported in graph.items()})
    sorter.prepare()  # raises CycleError, which names the modules


def test_no_modules_of_the_page_import_each_other_in_a_circle() -> None:
    graph = {
        path: {(path.parent / each).resolve() for each in re.findall(r'from "(\.[\w./]+)";', path.read_text())}
        for path in (ROOT / "fileserver/gateway/page").rglob("*.js")
    }
    assert {*chain.from_iterable(graph.values())} <= graph.keys()
    TopologicalSorter(graph).prepare()


@pytest.mark.full
def test_no_module_imports_from_a_test_module() -> None:
    """Otherwise editing or deleting one test module could break another."""
    grader = ROOT / "tests/course/checks/scenarios.py"  # It runs their tests against a student's Raft.
    found = [
        f"{path.relative_to(ROOT)}:{line}: imports {name}"
        for path in modules("tests")
        if path != grader
        for line, name in imports(path, with_names=True)
        if ".test_" in name
    ]
    assert found == [], "move the shared code to tests/support"


def test_every_package_has_modules() -> None:
    # Otherwise the other tests here would look at nothing and pass.
    assert all(len(list(modules(package))) > 1 for package in LAYERS)


def test_statemachine_imports_the_standard_library_and_attrs_only() -> None:
    allowed = {*sys.stdlib_module_names, "attrs", "statemachine"}
    assert findings("statemachine", lambda name: name.split(".")[0] in allowed) == []


def test_statemachine_is_pure() -> None:
    assert findings("statemachine", lambda name: name.split(".")[0] not in PURE_FORBIDS) == []


def test_statemachine_uses_no_global_random_state() -> None:
    """``random.Random`` may be named, as a type or made from a seed; the module's own functions may not."""
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno}: random.{node.attr}"
        for path in modules("statemachine")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Attribute)
        and isinstance(node.value, ast.Name)
        and node.value.id == "random"
        and node.attr != "Random"
    ]
    assert found == []


def test_raftnode_knows_nothing_of_programs() -> None:
    """What is for people (command lines, tables) belongs to the product."""
    assert findings("raftnode", lambda name: name.split(".")[0] not in {"click", "rich", "h11"}) == []


def test_only_the_programs_use_the_command_line_library() -> None:
    found = [each for top in ("fileserver", "lab") for each in findings(top, lambda name: name != "click")]
    assert [each for each in found if "/cli/" not in each] == []
