"""Render the chart with the real Helm. :mod:`tests.project.deploy.test_under_helm` installs it."""

from __future__ import annotations

import base64
import json
import shutil
import subprocess
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from fileserver.setup.standalone.environment import Environment, read_environment
from tests.support.deployment.manifests import DEPLOY

pytestmark = [pytest.mark.full, pytest.mark.skipif(not shutil.which("helm"), reason="helm isn't installed")]

CHART: Final = DEPLOY / "helm/quintet"
SECRET: Final = "Zq8/w3+Lr5Tn0xKd7Vb2Hs9="
MINIMAL: Final = {"auth": {"rootPassword": SECRET}}
SCHEDULING: Final = {
    "imagePullSecrets": [{"name": "registry"}],
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "storage", "operator": "Exists"}],
    "affinity": {"podAntiAffinity": {}},
}
EVERYTHING: Final = {
    **SCHEDULING,
    "image": {"repository": "registry.example.com/quintet", "tag": "1.0"},
    "auth": {"rootUser": "root", "rootPassword": SECRET},
    "buckets": [{"name": "uploads"}, {"name": "assets", "policy": "download"}, {"name": "123", "policy": "none"}],
    "persistence": {"size": "50Gi", "storageClass": "fast"},
    "encryptedDisks": True,
    "service": {"port": 80},
    "ingress": {
        "enabled": True,
        "className": "nginx",
        "annotations": {"nginx.ingress.kubernetes.io/proxy-body-size": "0"},
        "hosts": ["s3.example.com"],
        "tls": [{"secretName": "s3-tls", "hosts": ["s3.example.com"]}],
    },
    "extraHosts": ["minio"],
    "clusterDomain": "example.internal",
    "podLabels": {"team": "shop", "app.kubernetes.io/name": "other"},
    "podAnnotations": {"note": "1"},
    "webhooks": {
        "thumbnails": {
            "prefix": "uploads/$(HOME)/",
            "url": "https://app/events?a=1",
            "suffixes": [".jpg", ".png"],
            "only": "created",
            "parallel": 16,
            "authSecret": {"name": "app", "key": "token"},
            "caSecret": {"name": "app-tls", "key": "ca.crt"},
            "skipExisting": True,
        },
    },
}
WEBHOOK: Final = {"prefix": "uploads/", "url": "http://app:8000/events"}


def helm(*arguments: str | Path, values: dict[str, Any]) -> subprocess.CompletedProcess[str]:
    command = ["helm", *arguments, "--values", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)


def render_all(values: dict[str, Any], *options: str, chart: Path = CHART, release: str = "shop") -> list[Any]:
    done = helm("template", release, chart, "--namespace", "prod", *options, values=values)
    assert done.returncode == 0, done.stderr
    return list(yaml.safe_load_all(done.stdout))


def render(values: dict[str, Any], *options: str, chart: Path = CHART, release: str = "shop") -> dict[str, Any]:
    """Return the server's objects by kind."""
    return by_kind(render_all(values, *options, chart=chart, release=release), "standalone")


def by_kind(objects: list[Any], component: str) -> dict[str, Any]:
    return {it["kind"]: it for it in objects if it["metadata"]["labels"]["app.kubernetes.io/component"] == component}


def pod_of(objects: dict[str, Any]) -> dict[str, Any]:
    return objects["StatefulSet"]["spec"]["template"]


def container_of(objects: dict[str, Any]) -> dict[str, Any]:
    (container,) = pod_of(objects)["spec"]["containers"]
    return container


def secret_references(objects: dict[str, Any]) -> list[dict[str, str]]:
    return [each["valueFrom"]["secretKeyRef"] for each in container_of(objects)["env"] if "valueFrom" in each]


@pytest.mark.parametrize("values", [{}, EVERYTHING], ids=["defaults", "everything"])
def test_the_chart_passes_strict_lint(values: dict[str, Any]) -> None:
    done = helm("lint", "--strict", CHART, values=values)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_server_understands_its_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    objects = render(EVERYTHING)
    for variable in container_of(objects)["env"]:
        value = variable.get("value")
        if value is None:
            reference = variable["valueFrom"]["secretKeyRef"]
            assert reference["name"] == objects["Secret"]["metadata"]["name"]
            value = base64.b64decode(objects["Secret"]["data"][reference["key"]]).decode()
        monkeypatch.setenv(variable["name"], value)
    service_names = ["shop-quintet" + suffix for suffix in ("", ".prod", ".prod.svc", ".prod.svc.example.internal")]
    assert read_environment() == Environment(
        user="root",
        secret=SECRET,
        buckets=("uploads", "assets", "123"),
        hosts=(*service_names, "s3.example.com", "minio"),
        public_buckets=frozenset({"assets"}),
        encrypted_disks=True,
    )


def test_the_ingress_leads_to_the_s3_port() -> None:
    objects = render(EVERYTHING)
    (rule,) = objects["Ingress"]["spec"]["rules"]
    (path,) = rule["http"]["paths"]
    backend = path["backend"]["service"]
    service = objects["Service"]
    assert (rule["host"], backend["name"]) == ("s3.example.com", service["metadata"]["name"])
    (port,) = (each for each in service["spec"]["ports"] if each["name"] == backend["port"]["name"])
    assert port["port"] == 80
    assert {"name": port["targetPort"], "containerPort": 8380} in container_of(objects)["ports"]
    assert service["spec"]["selector"].items() <= pod_of(objects)["metadata"]["labels"].items()


def test_the_values_reach_the_pod_and_the_claim() -> None:
    objects = render(EVERYTHING)
    pod = pod_of(objects)
    assert {key: pod["spec"][key] for key in SCHEDULING} == SCHEDULING
    assert (pod["metadata"]["labels"]["team"], pod["metadata"]["annotations"]["note"]) == ("shop", "1")
    assert container_of(objects)["image"] == "registry.example.com/quintet:1.0"
    claim = objects["PersistentVolumeClaim"]["spec"]
    assert (claim["storageClassName"], claim["resources"]["requests"]["storage"]) == ("fast", "50Gi")


def test_the_defaults_are_one_restricted_server_whose_claim_is_kept() -> None:
    objects = render(MINIMAL)
    assert objects.keys() == {"Secret", "ConfigMap", "PersistentVolumeClaim", "Service", "StatefulSet"}
    assert objects["StatefulSet"]["spec"]["replicas"] == 1
    assert objects["PersistentVolumeClaim"]["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
    container = container_of(objects)
    assert container["resources"]["limits"] == {"memory": "1Gi"}
    security = pod_of(objects)["spec"]["securityContext"] | container["securityContext"]
    restricted = {
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    assert restricted.items() <= security.items()


def test_rendering_is_repeatable_and_a_new_secret_replaces_the_pod() -> None:
    first = render(MINIMAL)
    assert render(MINIMAL) == first
    assert pod_of(render({"auth": {"rootPassword": SECRET[::-1]}})) != pod_of(first)


def test_an_existing_secret_and_claim_are_used_instead_of_new_ones() -> None:
    auth = {"existingSecret": "minio", "rootUserSecretKey": "rootUser", "rootPasswordSecretKey": "rootPassword"}
    objects = render({"auth": auth, "persistence": {"existingClaim": "restored"}})
    assert objects.keys() == {"ConfigMap", "Service", "StatefulSet"}
    assert secret_references(objects) == [{"name": "minio", "key": key} for key in ("rootUser", "rootPassword")]
    assert pod_of(objects)["spec"]["volumes"][0]["persistentVolumeClaim"] == {"claimName": "restored"}


def test_the_chart_works_as_a_dependency_with_an_alias_and_a_condition(tmp_path: Path) -> None:
    shutil.copytree(CHART, tmp_path / "charts/quintet")
    dependency = {"name": "quintet", "version": "0.0.0", "alias": "minio", "condition": "minio.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    objects = render({"global": {"region": "eu"}, "minio": {"enabled": True, **MINIMAL}}, chart=tmp_path)
    assert objects["Service"]["metadata"]["name"] == "shop-minio"


def test_a_long_release_name_leaves_room_for_the_pods_revision_label() -> None:
    long_names = {render(MINIMAL, release="a" * 52 + end)["StatefulSet"]["metadata"]["name"] for end in "ab"}
    assert [len(each) for each in long_names] == [52, 52]
    assert render(MINIMAL, release="shop.v2")["StatefulSet"]["metadata"]["name"] == "shop-v2-quintet"


@pytest.mark.parametrize(
    ("kind", "size"),
    [("requests", "2Gi"), ("requests", "1.5G"), ("limits", "512Mi"), ("limits", "0.5Gi"), ("limits", 2**30)],
)
def test_one_memory_value_never_leaves_the_request_above_the_limit(kind, size):
    pod = render(MINIMAL | {"resources": {kind: {"memory": size}}})["StatefulSet"]["spec"]["template"]["spec"]
    resources = pod["containers"][0]["resources"]
    assert resources["requests"].get("memory", size) == resources["limits"]["memory"] == size


@pytest.mark.parametrize("size", ["64Mi", "128M", "256Mi", "0.25Gi", "262144Ki", 2**28])
def test_a_small_memory_request_does_not_lower_the_limit(size):
    """Applications' charts request this little for MinIO, which then has no limit."""
    resources = container_of(render(MINIMAL | {"resources": {"requests": {"memory": size}}}))["resources"]
    assert (resources["requests"]["memory"], resources["limits"]["memory"]) == (size, "1Gi")


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"auth": {}}, "auth.existingSecret"),
        ({"bukets": []}, "bukets"),
        ({"persistence": {"enabled": False}}, "enabled"),
        ({"resources": {"limits": {"memroy": "2Gi"}}}, "memroy"),
        ({"buckets": [{"name": "uploads", "policy": "public"}]}, "policy"),
        ({"buckets": [{"name": "one,two"}]}, "name"),
        ({"ingress": {"enabled": True}}, "ingress.hosts"),
        ({"resources": {"limits": {"memory": "128Mi"}}}, "at least 512Mi"),
        ({"resources": {"limits": {"memory": "1024m"}}}, "at least 512Mi"),
        ({"resources": {"limits": {"memory": 1024}}}, "at least 512Mi"),
        ({"resources": {"limits": {"memory": "1GB"}}}, "memory"),
        ({"resources": {"requests": {"memory": "2Gi"}, "limits": {"memory": "1Gi"}}}, "exceeds the limit"),
        ({"persistence": {"size": "10"}}, "size"),
        ({"service": {"httpPort": 8080}}, "service.clientPort"),
        ({"image": {"tag": 1.10}}, "quotes"),
        ({"image": {"repository": "quintet:1"}}, "repository"),
        ({"global": {"imageRegistry": "https://mirror.example.com"}}, "imageRegistry"),
        ({"auth": {"rootUser": "operator", "rootPassword": SECRET}}, "reserved"),
        ({"auth": {"existingSecret": "s3", "rootUserSecretKey": "root-password"}}, "two keys"),
        ({"buckets": [{"name": "assets"}, {"name": "assets", "policy": "download"}]}, "assets twice"),
        ({"webhooks": {"Big_Files": WEBHOOK}}, "Big_Files"),
        ({"webhooks": {"a": WEBHOOK | {"prefix": "uploads"}}}, "prefix"),
        ({"webhooks": {"a": WEBHOOK | {"url": "app:8000"}}}, "url"),
        ({"webhooks": {"a": WEBHOOK | {"suffixes": ["*.jpg"]}}}, "suffixes"),
        ({"webhooks": {"a": WEBHOOK | {"caSecret": {"name": "tls", "key": "ca.crt"}}}}, "https://"),
    ],
)
def test_a_mistake_is_refused_by_name(values: dict[str, Any], named: str) -> None:
    done = helm("template", CHART, values=MINIMAL | values)
    assert done.returncode == 1
    assert named in done.stderr


@pytest.mark.parametrize("secret", ["minioadmin", f"{SECRET}.", f"{SECRET}:"])
def test_an_invalid_secret_is_refused_without_quoting_it(secret: str) -> None:
    done = helm("template", CHART, values={"auth": {"rootPassword": secret}})
    assert "auth.rootPassword needs 20 to 128" in done.stderr
    assert secret not in done.stderr


def test_secrets_from_files_lose_their_line_ends() -> None:
    data = render({"auth": {"rootUser": "root\n", "rootPassword": f"{SECRET}\r\n"}})["Secret"]["data"]
    assert [base64.b64decode(data[key]).decode() for key in ("root-user", "root-password")] == ["root", SECRET]


def test_a_tag_of_digits_stays_as_it_is() -> None:
    """Helm reads it as a float from a file, and as an integer from its command line."""
    assert container_of(render(MINIMAL | {"image": {"tag": 4815162}}))["image"] == "quintet:4815162"
    assert container_of(render(MINIMAL, "--set", "image.tag=4815162"))["image"] == "quintet:4815162"


@pytest.mark.parametrize("repository", ["shop/quintet", "localhost/shop/quintet", "example.com:5000/shop/quintet"])
def test_the_global_values_reach_every_pod_and_claim(repository: str) -> None:
    shared = {"imageRegistry": "mirror.example.com", "imagePullSecrets": ["a", {"name": "b"}], "storageClass": "fast"}
    own = {"image": {"repository": repository, "tag": "1"}, "imagePullSecrets": [{"name": "a"}, "c"]}
    rendered = render_all(MINIMAL | own | {"global": shared, "webhooks": {"a": WEBHOOK}})
    for component in ("standalone", "webhook-a"):
        objects = by_kind(rendered, component)
        pod = pod_of(objects)["spec"]
        assert {it["image"] for it in pod["initContainers"] + pod["containers"]} == {
            "mirror.example.com/shop/quintet:1"
        }
        assert pod["imagePullSecrets"] == [{"name": name} for name in "abc"]
        assert objects["PersistentVolumeClaim"]["spec"]["storageClassName"] == "fast"


@pytest.mark.parametrize(("own", "expected"), [("", "shared"), ("own", "own"), ("-", "")])
def test_the_charts_storage_class_precedes_the_global_one(own: str, expected: str) -> None:
    objects = render(MINIMAL | {"global": {"defaultStorageClass": "shared"}, "persistence": {"storageClass": own}})
    assert objects["PersistentVolumeClaim"]["spec"]["storageClassName"] == expected


def test_a_webhook_gets_its_options_and_not_the_admins_secret() -> None:
    rendered = render_all(EVERYTHING)
    objects = by_kind(rendered, "webhook-thumbnails")
    container = container_of(objects)
    identity = ["uploads/$$(HOME)/", "--to=https://app/events?a=1", "--suffix=.jpg", "--suffix=.png", "--only=created"]
    files = ["--auth-file=/run/receiver/auth", "--to-ca=/run/receiver/ca.pem"]
    state = "--state=/var/lib/quintet/position"
    assert container["command"] == ["quintet-fs", "notify", *identity, state, "--parallel=16", *files]
    assert secret_references(objects) == []
    pod = pod_of(objects)
    assert pod["spec"]["initContainers"][0]["command"][4:] == ["shop-quintet", "now", *identity]
    assert {key: pod["spec"][key] for key in SCHEDULING} == SCHEDULING
    service = by_kind(rendered, "standalone")["Service"]["spec"]
    assert not service["selector"].items() <= pod["metadata"]["labels"].items()
    assert {"name": "client", "port": 8080, "targetPort": "client"} in service["ports"]


def test_webhooks_leave_the_server_running_and_have_names_of_their_own() -> None:
    release = "a" * 53
    rendered = render_all(MINIMAL | {"webhooks": {"a": WEBHOOK, "b": WEBHOOK, "disabled": None}}, release=release)
    assert by_kind(rendered, "standalone") == render(MINIMAL, release=release)
    names = {each["metadata"]["name"] for each in rendered if each["kind"] == "StatefulSet"}
    assert [len(each) for each in names] == [52, 52, 52]
