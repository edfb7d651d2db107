"""Follow the guide for the Helm chart, and the commands that publish it, with a real kubelet and registry.

See :mod:`tests.project.deploy.test_under_kubernetes` for what this needs.
"""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import boto3
import pytest

from tests.project.deploy.runtimes import DIRECTORY, KUBERNETES_MARKS, add_volumes, guide, instructions, until
from tests.support.checkouts import ROOT
from tests.support.container_machines import ContainerMachine, container_machine
from tests.support.systemd_machines import ENVIRONMENT

pytestmark = [pytest.mark.evidence, *KUBERNETES_MARKS]

LIBRARIES: Final = ("boto3", "botocore", "s3transfer", "jmespath", "dateutil", "urllib3")
APPLICATION: Final = """
apiVersion: v1
kind: Pod
metadata: {name: app, labels: {name: app}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: app
      image: localhost/quintet:1
      command:
        - python3
        - -c
        - |
          import http.server, json, os
          class Receiver(http.server.BaseHTTPRequestHandler):
              def do_POST(self):
                  event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                  line = f"received {event['Key']} with {self.headers['Authorization']}\\n"
                  os.write(1, line.encode())  # Threads would mix the parts of a print.
                  self.send_response(204)
                  self.end_headers()
          http.server.ThreadingHTTPServer(("", 8000), Receiver).serve_forever()
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      env:
        - {name: AWS_ENDPOINT_URL, value: "http://{{ .Release.Name }}-quintet:9000"}
        - {name: AWS_DEFAULT_REGION, value: us-east-1}
        - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
        - {name: AWS_ACCESS_KEY_ID, valueFrom: {secretKeyRef: {name: s3-credentials, key: root-user}}}
        - {name: AWS_SECRET_ACCESS_KEY, valueFrom: {secretKeyRef: {name: s3-credentials, key: root-password}}}
        - {name: PYTHONPATH, value: /libraries}
      volumeMounts: [{name: libraries, mountPath: /libraries}]
  volumes: [{name: libraries, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: app}
spec: {selector: {name: app}, ports: [{port: 8000}]}
"""
PRELUDE: Final = """
import boto3, random, urllib3
s3 = boto3.client("s3")
objects = {"small": b"meow", "large": random.Random(1).randbytes(3_000_000)}
"""
UPLOAD: Final = """
for key, content in objects.items():
    s3.put_object(Bucket="uploads", Key=key, Body=content)
s3.put_object(Bucket="assets", Key="logo", Body=b"logo")
"""
CHECK: Final = """
for key, content in objects.items():
    assert s3.get_object(Bucket="uploads", Key=key)["Body"].read() == content
for suffix in ("", ".default", ".default.svc", ".default.svc.cluster.local"):
    assert urllib3.request("GET", f"http://shop-quintet{suffix}:9000/assets/logo").data == b"logo"
assert urllib3.request("GET", "http://shop-quintet:9000/uploads/small").status == 403
print(*(bucket["Name"] for bucket in s3.list_buckets()["Buckets"]))
"""
NEW_SECRET: Final = "Zq8/w3+Lr5Tn0xKd7Vb2Hs9="
UPGRADE: Final = "helm upgrade --install shop . --wait"
WEBHOOK: Final = "shop-quintet-webhook-thumbnails"
RELEASES: Final = "development/releases.md"
START_REGISTRY: Final = """
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=machine1 -addext subjectAltName=DNS:machine1 \\
    -keyout /srv/registry.key -out /srv/registry.pem
cat >/srv/registry.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: /srv/registry}}
http: {addr: "machine1:5000", tls: {certificate: /srv/registry.pem, key: /srv/registry.key}}
END
systemd-run --unit registry docker-registry serve /srv/registry.yml
"""


@pytest.fixture(scope="module")
def machine() -> Iterator[ContainerMachine]:
    with container_machine(DIRECTORY) as machine:
        machine.run(instructions("container/Containerfile")[0].splitlines()[0])
        machine.start_kubernetes()
        add_volumes(machine)
        machine.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
        yield machine


def in_shop(line: str) -> str:
    """Return a line that runs in the application's chart, and uses the node's image."""
    return "cd ~/shop\n" + line.replace("registry.example.com", "localhost")


def yaml_in_guide(beginning: str, page: str) -> str:
    blocks = re.findall(r"(?s)```yaml\n(.*?)```", (ROOT / "docs" / page).read_text())
    (block,) = (each for each in blocks if each.startswith(beginning))
    return block


def create_application_chart(machine: ContainerMachine) -> None:
    dependency = yaml_in_guide("dependencies:", "helm.md")
    files = {
        "Chart.yaml": f"apiVersion: v2\nname: shop\nversion: 1.0.0\n{dependency}",
        "values.yaml": yaml_in_guide("quintet:", "helm.md"),
        "webhooks.yaml": yaml_in_guide("quintet:", "webhooks.md"),
        "templates/pod.yaml": APPLICATION,
    }
    machine.run("mkdir -p ~/shop/templates")
    for name, text in files.items():
        machine.run(in_shop(f"printf %s {shlex.quote(text)} >{name}"))


def copy_boto3_to_application(machine: ContainerMachine) -> None:
    archive = subprocess.check_output(["tar", "-chC", Path(boto3.__file__).parents[1], *LIBRARIES])
    unpack = machine.command("/opt/kubernetes/bin/kubectl exec -i app -- tar -xC /libraries")
    subprocess.run(unpack, input=archive, env=ENVIRONMENT, check=True)


def application(program: str, variables: str = "") -> str:
    return f"kubectl exec app -- env {variables} python3 -c {shlex.quote(PRELUDE + program)}"


def await_service(machine: ContainerMachine, name: str) -> None:
    """Wait until the Service leads to the server, which takes a moment longer than the pod's readiness."""
    machine.run(f"kubectl rollout status statefulset {name} --timeout 5m")
    address = machine.run(f"kubectl get service {name} -o jsonpath={{.spec.clusterIP}}")
    until("the Service works", lambda: machine.succeeds(f"curl --fail --max-time 5 {address}:8180/readyz"))


def restore_to_new_claim(machine: ContainerMachine) -> str:
    """Return the claim's name. The backup has a public bucket, for which the guide asks for ``--yes``."""
    script = guide("RESTORED=", "helm.md").replace("restore -", "restore --yes -")
    return machine.run(in_shop(f"BACKUP=~/chosen\n{script}")).split()[-1]


def test_the_data_of_an_application_survives(machine: ContainerMachine) -> None:
    def run(line: str) -> str:
        return machine.run(in_shop(line))

    def checked_buckets(variables: str = "") -> list[str]:
        await_service(machine, "shop-quintet")
        return machine.run(application(CHECK, variables)).split()

    create_application_chart(machine)
    run(guide("helm dependency update", "helm.md"))
    copy_boto3_to_application(machine)
    await_service(machine, "shop-quintet")
    machine.run(application(UPLOAD))
    assert checked_buckets() == ["assets", "uploads"]
    run(guide("mv ~/quintet.new", "helm.md"))
    assert run("mv ~/quintet-*.backup ~/chosen; stat --format %a ~/chosen") == "600"

    run("kubectl delete pod shop-quintet-0")
    assert checked_buckets() == ["assets", "uploads"]

    # An upgrade adds a bucket, and the Secret changes.
    run(f"""kubectl patch secret s3-credentials --patch '{{"stringData": {{"root-password": "{NEW_SECRET}"}}}}'""")
    run(f"echo '    - {{name: videos}}' >>values.yaml; {UPGRADE}")
    assert checked_buckets(f"AWS_SECRET_ACCESS_KEY={NEW_SECRET}") == ["assets", "uploads", "videos"]
    assert "SignatureDoesNotMatch" in machine.attempt(application(CHECK)).stderr

    run("helm uninstall shop --cascade foreground --wait")
    assert run("kubectl get statefulset,pod,pvc -o name") == "persistentvolumeclaim/shop-quintet"
    run(UPGRADE)
    copy_boto3_to_application(machine)
    until("DNS has the new Service", lambda: machine.succeeds(application("s3.list_buckets()")))
    assert checked_buckets() == ["assets", "uploads", "videos"]

    # The backup has the previous secret, and lacks the newest bucket.
    machine.run(application("s3.delete_object(Bucket='uploads', Key='large')"))
    claim = restore_to_new_claim(machine)
    run(f"echo '  persistence: {{existingClaim: {claim}}}' >>values.yaml; {UPGRADE}")
    assert checked_buckets() == ["assets", "uploads", "videos"]
    run("kubectl get pvc shop-quintet")

    old_pod = run("kubectl get pod shop-quintet-0 -o jsonpath={.metadata.uid}")
    run(guide("kubectl rollout restart", "helm.md"))
    assert run("kubectl get pod shop-quintet-0 -o jsonpath={.metadata.uid}") != old_pod
    run("helm uninstall shop --cascade foreground --wait")


def test_a_webhook_misses_no_upload(machine: ContainerMachine) -> None:
    def run(line: str) -> str:
        return machine.run(in_shop(line))

    def upload(key: str) -> None:
        machine.run(application(f"s3.put_object(Bucket='uploads', Key='{key}')"))

    def count(key: str) -> int:
        return machine.run("kubectl logs app").count(f"received uploads/{key} with Bearer sesame")

    def server_log() -> str:
        return machine.attempt("kubectl logs shop-quintet-0 --container check-claim").stdout

    with_webhooks = f"{UPGRADE} --values webhooks.yaml"
    machine.run("kubectl delete pvc,secret --all; rm -rf ~/shop")
    create_application_chart(machine)
    run(guide("helm dependency update", "helm.md"))
    copy_boto3_to_application(machine)
    await_service(machine, "shop-quintet")
    upload("existing.jpg")
    run(f"kubectl create secret generic app --from-literal=webhook-token=sesame; {with_webhooks}")
    upload("first.jpg")
    until("the events arrive", lambda: count("existing.jpg") and count("first.jpg"))
    assert "read uploads/" in run(f"kubectl exec {WEBHOOK}-0 -- quintet-fs users")
    assert machine.attempt(f"kubectl exec {WEBHOOK}-0 -- quintet-fs write uploads/a b").returncode == 2
    assert machine.attempt(f"kubectl exec {WEBHOOK}-0 -- quintet-fs read private/a").returncode == 2

    # The webhook's pod is gone during an upload.
    run(f"kubectl scale statefulset {WEBHOOK} --replicas 0; kubectl wait --for=delete --timeout 5m pod/{WEBHOOK}-0")
    upload("meanwhile.jpg")
    run(f"kubectl scale statefulset {WEBHOOK} --replicas 1")
    until("the new pod catches up", lambda: count("meanwhile.jpg"))
    assert count("existing.jpg") == 1

    run(guide("/set-position", "reference/webhooks.md").replace("4711", "0"))
    until("all files are reported again", lambda: count("existing.jpg") == count("meanwhile.jpg") == 2)

    # After a restore, the position means nothing.
    run("kubectl exec shop-quintet-0 -- quintet-fs backup --with-keys - >~/chosen")
    claim = restore_to_new_claim(machine)
    run(f"{with_webhooks} --set quintet.persistence.existingClaim={claim}")
    await_service(machine, "shop-quintet")
    upload("restored.jpg")
    until("the restored files are reported", lambda: count("existing.jpg") == 3 and count("restored.jpg"))

    # A rollback must not serve the data from before the restore, and can itself be rolled back.
    run("helm rollback shop")
    until("the server refuses the old claim", lambda: f"persistence.existingClaim={claim}" in server_log())
    assert not machine.succeeds("kubectl exec shop-quintet-0 --container quintet -- true")
    run("helm rollback shop --wait")
    await_service(machine, "shop-quintet")
    upload("last.jpg")
    until("delivery goes on", lambda: count("last.jpg"))

    run(f"{UPGRADE} --set quintet.persistence.existingClaim={claim}")
    run(guide("users remove webhook-", "reference/webhooks.md").splitlines()[0])
    assert "webhook" not in run("kubectl exec shop-quintet-0 -- quintet-fs users")
    run("helm uninstall shop --cascade foreground --wait")


def test_an_upgrade_repairs_a_release_that_never_started(machine: ContainerMachine) -> None:
    """It changes only the secret in the values. The Ingress has no controller, but the server gets its name."""
    install = "helm upgrade --install solo deploy/helm/quintet --set image.repository=localhost/quintet"
    install += " --set 'ingress.enabled=true,ingress.hosts={s3.example.com}'"
    install += " --set 'buckets[0].name=assets,buckets[0].policy=download'"
    machine.run(f"{install} --set auth.rootPassword={'a' * 20}")
    description = "kubectl describe pod solo-quintet-0"
    until("the server refuses the secret", lambda: "too easy to guess" in machine.attempt(description).stdout)

    notes = machine.run(f"{install} --set auth.rootPassword={NEW_SECRET} --wait")
    await_service(machine, "solo-quintet")
    address = machine.run("kubectl get service solo-quintet -o jsonpath={.spec.clusterIP}")
    listing = f"curl --silent --output /dev/null --write-out '%{{http_code}}' {address}:9000/assets"
    assert machine.run(f"{listing} --header 'Host: s3.example.com'") == "200"
    assert machine.run(f"{listing} --header 'Host: other.example.com'") == "403"

    (backup,) = re.findall(r"\(umask.*", notes)
    machine.run(f"{backup}; test -s ~/quintet-*.backup")
    machine.run("helm uninstall solo --cascade foreground --wait")


def test_the_published_chart_installs_from_a_registry(machine: ContainerMachine) -> None:
    machine.run(START_REGISTRY)
    until("the registry runs", lambda: machine.succeeds("curl --cacert /srv/registry.pem https://machine1:5000/v2/"))
    machine.run("ctr --namespace k8s.io images tag localhost/quintet:1 localhost/published:1.2.3")
    variables = "export VERSION=1.2.3 IMAGE=localhost/published CHARTS=machine1:5000/charts"
    variables += " SSL_CERT_FILE=/srv/registry.pem\n"
    machine.run(variables + guide("helm package", RELEASES) + guide("helm push", RELEASES))
    machine.run("rm -r build")
    output = machine.run(variables + guide("helm install trial", RELEASES))
    assert "trial/" in output
    assert "localhost/published:1.2.3" in machine.run("kubectl get events")
