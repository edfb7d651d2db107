"""Download the programs that the rarely run tests need, so that ``bin/test all`` doesn't skip those tests.

Everything goes into the tests' cache. System packages are left to the user, because installing them changes the machine
and can start services; the list of skipped tests names them.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from tests.support import downloads
from tests.support.downloads import check


def _from_conda_forge(folder: Path, packages: Sequence[str]) -> None:
    check("micromamba", "create", "--yes", "--override-channels", "--channel=conda-forge", "-p", folder, *packages)


def _programs_from_pypi(folder: Path, packages: Sequence[str]) -> None:
    check(sys.executable, "-m", "venv", "--without-pip", folder)
    check(sys.executable, "-m", "pip", "--python", folder / "bin/python", "install", "--no-compile", *packages)


def _libraries_from_pypi(folder: Path, packages: Sequence[str]) -> None:
    # Their other dependencies are in the development environment, whose locked versions must not be shadowed.
    check(sys.executable, "-m", "pip", "install", "--no-deps", "--target", folder, *packages)


def _from_npm(folder: Path, packages: Sequence[str]) -> None:
    check("npm", "install", "--prefix", folder, "--no-audit", "--ignore-scripts", *packages)


class Bundle(NamedTuple):
    """Packages that are installed together."""

    install: Callable[[Path, Sequence[str]], None]
    packages: Sequence[str]
    search_paths: Mapping[str, str] = {"PATH": "bin"}
    """The subfolder to append to each of these variables."""
    defaults: Mapping[str, str] = {}
    """The subfolder that each of these variables names, unless the user has set it."""


_AWS_SDK: Final = ("client-s3", "lib-storage", "s3-request-presigner", "s3-presigned-post")
BUNDLES: Final = {
    "opentofu": Bundle(
        _from_conda_forge,
        ["opentofu=1.11.5", "terraform-provider-aws=6.46.0", "terragrunt=1.0.6"],
        defaults={"TOFU_PLUGIN_DIR": "plugins"},
    ),
    "minio": Bundle(_from_conda_forge, ["minio-server=2025.01.20", "minio-client=2025.08.13"]),
    "bun": Bundle(_from_conda_forge, ["bun=1.3.11"]),
    "helm": Bundle(_from_conda_forge, ["kubernetes-helm=4.2.0"]),
    "traefik": Bundle(_from_conda_forge, ["traefik=3.7.1"]),
    "s5cmd": Bundle(_from_conda_forge, ["s5cmd=2.3.0"]),
    "s3-programs": Bundle(
        _programs_from_pypi, ["ansible==12.3.0", "awscli==1.46.3", "barman==3.19.1", "boto3", "psycopg2-binary"]
    ),
    "s3-libraries": Bundle(
        _programs_from_pypi,
        ["pyiceberg[pyarrow,sql-sqlite]==0.12.0", "minio==7.2.20"],
        search_paths={},
        defaults={"S3_LIBRARIES_PYTHON": "bin/python"},
    ),
    # The Go clients from version 7.29 of OpenAPI Generator need a newer Go than Debian 12 has.
    "generators": Bundle(_programs_from_pypi, ["openapi-generator-cli==7.26.0", "openapi-python-client==0.29.1"]),
    # The clients from openapi-python-client need an httpx below 0.29.
    "httpx": Bundle(_libraries_from_pypi, ["httpx==0.28.1", "httpcore==1.0.9"], {"PYTHONPATH": "."}),
    "atheris": Bundle(_libraries_from_pypi, ["atheris==3.0.0"], {"PYTHONPATH": "."}),
    "node-packages": Bundle(
        _from_npm,
        ["typescript@7.1.2", "axe-core@4.14.2", "aws-sdk@2", "minio@8", *(f"@aws-sdk/{name}@3" for name in _AWS_SDK)],
        {"PATH": "node_modules/.bin", "NODE_PATH": "node_modules"},
    ),
    "esbuild": Bundle(_from_npm, ["esbuild@0.28.2"], {"PATH": "node_modules/.bin"}),
    # Version 7 needs Node.js 22, which Debian 12 lacks.
    "companion": Bundle(_from_npm, ["@uppy/companion@6.2.2"], {"NODE_PATH": "node_modules"}),
}


def provide(environment: Mapping[str, str], bundles: Mapping[str, Bundle] = BUNDLES) -> dict[str, str]:
    """Install the bundles, and return an environment in which tests find them. The user's own programs come first."""
    provided = dict(environment)
    for name, bundle in bundles.items():
        try:
            folder = _installed(name, bundle)
        except (AssertionError, OSError) as error:
            print(f"couldn't install {name}, so its tests may be skipped: {error}", flush=True)
            continue
        for variable, subfolder in bundle.search_paths.items():
            earlier = [provided[variable]] if provided.get(variable) else []
            provided[variable] = os.pathsep.join([*earlier, str(folder / subfolder)])
        for variable, subfolder in bundle.defaults.items():
            provided.setdefault(variable, str(folder / subfolder))
    # The tests build these machines themselves, and install Podman and Kubernetes in them.
    if os.geteuid() == 0 and shutil.which("debootstrap"):
        provided.setdefault("QUINTET_MACHINES", str(downloads.CACHE / "machines"))
    return provided


def _installed(name: str, bundle: Bundle) -> Path:
    def install(folder: Path) -> None:
        print(f"installing {', '.join(bundle.packages)} (only once)", flush=True)
        bundle.install(folder, bundle.packages)

    digest = hashlib.sha256(" ".join(bundle.packages).encode()).hexdigest()
    return downloads.cached(f"{name}-{digest[:12]}", install)
