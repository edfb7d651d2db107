"""The plugin for pytest that prints one line for each reason to skip, with what to install.

Pytest's own list, which ``-rs`` still shows, repeats a reason for every place that gives it. A test that lacks a
program should give the reason "PROGRAM isn't installed". One that can't run on macOS names what it lacks there, as in
``@pytest.mark.linux("/proc")``.
"""

import re
import sys
from collections import Counter
from collections.abc import Iterable

import pytest

_DEBIAN_PACKAGES = {
    "aws": "awscli",
    "barman-cloud-backup": "barman-cli-cloud",
    "fusermount3": "fuse3",
    "go": "golang-go",
    "initdb": "postgresql",
    "java": "default-jre-headless",
    "ld": "binutils",
    "losetup": "mount",
    "mkfs.btrfs": "btrfs-progs",
    "mkfs.exfat": "exfatprogs",
    "mkfs.ext4": "e2fsprogs",
    "mkfs.xfs": "xfsprogs",
    "mount.exfat-fuse": "exfat-fuse",
    "nc": "netcat-openbsd",
    "node": "nodejs",
    "php-memcached": "php-cli php-memcached",
    "promtool": "prometheus",
    "qemu-aarch64": "qemu-user",
    "systemd-analyze": "systemd",
    "wine": "wine wine64",
    "xvfb-run": "xvfb xauth",
}
"""The packages that aren't named after their program."""
_OTHER_SOURCES = {
    "ansible": "pip install ansible boto3",
    "apt-get": "use Debian",
    "atheris": "pip install atheris",
    "bun": "install it from conda-forge",
    "esbuild": "npm install -g esbuild",
    "helm": "install kubernetes-helm from conda-forge",
    "httpx": "pip install httpx",
    "mc": "install minio-client from conda-forge",
    "minio": "install minio-server from conda-forge",
    "micromamba": "install it from conda-forge",
    "openapi-generator-cli": "pip install openapi-generator-cli",
    "openapi-python-client": "pip install openapi-python-client",
    "pydantic": "pip install pydantic",
    "s5cmd": "install it from conda-forge",
    "terraform": "install it from conda-forge",
    "terragrunt": "install it from conda-forge",
    "tofu": "install OpenTofu",
    "traefik": "install it from conda-forge",
    "tsc": "npm install -g typescript",
    "uv": "pipx install uv",
}


def _explain(reason: str) -> list[str]:
    """Return advice for each missing program that a reason names, or else the reason itself."""
    lines = []
    for program in re.findall(r"(\S+) isn't installed", reason):
        package = _DEBIAN_PACKAGES.get(program, program)
        advice = _OTHER_SOURCES.get(program, f"on Debian: apt install {package}")
        lines.append(f"{program} isn't installed; {advice}")
    return lines or [reason]


def summarize(reasons: Iterable[str]) -> list[str]:
    """Return a line for each distinct reason, the most frequent first."""
    counts: Counter[str] = Counter()
    for reason in reasons:
        counts.update(_explain(reason.removeprefix("Skipped: ")))
    return [f"{count:>4} skipped: {line}" for line, count in counts.most_common()]


def pytest_itemcollected(item: pytest.Item) -> None:
    needs_linux = item.get_closest_marker("linux")
    if needs_linux:
        (feature,) = needs_linux.args
        item.add_marker(pytest.mark.skipif(sys.platform != "linux", reason=f"needs Linux for {feature}"), append=False)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    skipped = [report.longrepr for report in terminalreporter.stats.get("skipped", ())]
    lines = summarize(reason for _path, _line, reason in skipped)
    if lines:
        terminalreporter.section("skipped tests")
    for line in lines:
        terminalreporter.line(line)
