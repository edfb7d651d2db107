"""Follow the instructions of the manifests and the guide, with a real kubelet.

    QUINTET_MACHINES=/var/tmp/quintet-machines bin/test tests/project/deploy/test_under_kubernetes.py

It takes tens of minutes and needs root; see :mod:`tests.support.container_machines`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import pytest

from tests.project.deploy.runtimes import (
    DIRECTORY,
    IDLE_APPLICATION,
    KUBERNETES_MARKS,
    add_volumes,
    admin_token,
    check_database,
    create,
    guide,
    instructions,
    joining,
    load,
    orders,
    until,
)
from tests.support.container_machines import ContainerMachine, container_machine
from tests.support.deployment.manifests import documents

pytestmark = [pytest.mark.evidence, *KUBERNETES_MARKS]

ALL_HEALTHY: Final = "the cluster is healthy, with servers 1, 2, 3, 4, 5"
FS: Final = "kubectl exec quintet-2 -- quintet-fs --user operator"
PYTHON: Final = "kubectl exec -i client -- python3"
ON_THE_NODE: Final = "nsenter --mount --target $(pidof kubelet)"
ENFORCE: Final = "kubectl label --overwrite namespace default pod-security.kubernetes.io/enforce="
CLEAR: Final = f"""
kubectl delete cronjob,job,deployment,statefulset,pod,service,configmap,secret,pdb --all --grace-period 1
kubectl delete pvc --all
{ENFORCE}restricted
"""
# Five times 500m wouldn't fit on a small machine.
EDIT: Final = (
    "sed -i -e 's|image: quintet$|image: localhost/quintet:1|' -e 's/cpu: [0-9]*m/cpu: 10m/' deploy/kubernetes/*"
)


@pytest.fixture(scope="module")
def node() -> Iterator[ContainerMachine]:
    with container_machine(DIRECTORY) as machine:
        machine.run(instructions("container/Containerfile")[0].splitlines()[0])
        machine.start_kubernetes()
        add_volumes(machine)
        yield machine


@pytest.fixture(scope="class")
def machine(node: ContainerMachine) -> ContainerMachine:
    """The node with unchanged manifests, and no pod but ``client``, which only sleeps."""
    node.start()
    node.run(CLEAR + EDIT)
    (pod,) = documents("kubernetes/restore.yml")
    (container,) = pod["spec"]["containers"]
    del pod["spec"]["volumes"][0], container["volumeMounts"][0]
    pod["metadata"]["name"], container["image"] = "client", "localhost/quintet:1"
    create(node, pod)
    node.run("kubectl wait --for=condition=Ready --timeout=5m pod/client")
    return node


def recover_from_a_lost_majority(machine: ContainerMachine) -> None:
    machine.run("kubectl delete events --field-selector reason=FailedPreStopHook")
    assert machine.run(guide("--replicas 0")).count("intact") == 2
    machine.run("kubectl wait --for=delete --timeout=5m pod -l app.kubernetes.io/name=quintet")
    assert not failed_hooks(machine, "default")
    machine.run("kubectl delete pvc data-quintet-{3,4,5}")
    machine.converse(guide("rescue-2 -- quintet-fileserver recover"), "Make a new cluster?", "y")
    for number in (1, 3, 4, 5):
        await_new_address(machine, f"quintet-{number}")
    assert machine.run(f"{FS} read greeting") == "hello"


def await_new_address(machine: ContainerMachine, pod: str) -> None:
    """Wait until a pod that was replaced runs, and DNS has forgotten its old address."""
    until("the pod runs", lambda: machine.succeeds(f"kubectl exec {pod} -- true"))
    address = machine.run(f"kubectl get pod {pod} -o jsonpath={{.status.podIP}}")
    lookup = f"kubectl exec quintet-2 -- getent hosts {pod}.quintet"
    until("DNS has the new address", lambda: address in machine.attempt(lookup).stdout.split())


def failed_hooks(machine: ContainerMachine, namespace: str) -> str:
    return machine.run(f"kubectl --namespace {namespace} get events --field-selector reason=FailedPreStopHook")


def container_of(pod: str, name: str) -> str:
    """Return a command that prints the runtime's id of a container."""
    statuses = "initContainerStatuses" if name == "mount" else "containerStatuses"
    return f"kubectl get pod {pod} -o jsonpath={{.status.{statuses}[0].containerID}} | cut -d/ -f3"


def process_of(pod: str, name: str) -> str:
    """Return a command that prints the id of a container's first process."""
    return f"cat /run/containerd/io.containerd.runtime.v2.task/k8s.io/$({container_of(pod, name)})/init.pid"


def remove_dead_mount_if_killed(machine: ContainerMachine, pod_uid: str, sidecar: str) -> None:
    """Follow the manual if the two seconds of a forced deletion weren't enough, as happens on a busy node."""
    if machine.succeeds(f"journalctl --unit k8s-unshare | grep --count 'Kill container .*{sidecar}'"):
        unmount = guide("umount --lazy", "volumes.md").replace("POD_UID", pod_uid)
        machine.attempt(f"{ON_THE_NODE} {unmount}")  # It fails if the sidecar was killed after it had unmounted.


class TestWithUsers:
    """Each test leaves five healthy servers."""

    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def token(cls, machine: ContainerMachine) -> str:
        (script,) = instructions("kubernetes/secure.yml")
        output = machine.run(script)
        assert ALL_HEALTHY in output
        assert "start the server" not in output
        machine.run(f"{FS} write greeting hello")
        return admin_token(output)

    def test_the_volume(self, machine: ContainerMachine) -> None:
        def pod() -> str:
            return machine.run("kubectl get pod -l app.kubernetes.io/name=shop -o jsonpath={.items[0].metadata.name}")

        def log() -> str:
            return machine.attempt("kubectl logs deployment/shop -c app").stdout

        def is_ready() -> bool:
            return machine.succeeds(f"kubectl wait --for=condition=Ready --timeout=0 pod/{pod()}")

        def goes_on(last: int) -> None:
            """Wait until a new run of the application adds rows, and check that none was lost or used again."""
            until("the application goes on", lambda: min(orders(log()), default=0) > last)
            check_database(machine, "kubectl exec deployment/shop -c app -- python3", orders(log())[-1])

        machine.run(ENFORCE + "privileged")
        (script,) = instructions("kubernetes/volume.yml")
        machine.run(script)
        goes_on(0)
        assert "shop.db" in machine.run(f"{FS} ls shop/")
        assert "shop/" in machine.run(f"{FS} keep")

        # The pod is deleted by force while the kubelet is down, which then cleans up while the containers still run.
        machine.run("kubectl exec deployment/shop -c app -- touch /volume/data/invoice-{1..20}")
        old = pod()
        last = orders(log())[-1]
        uid = machine.run(f"kubectl get pod {old} -o jsonpath={{.metadata.uid}}")
        old_sidecar = machine.run(container_of(old, "mount"))
        machine.run("touch /root/hold; kill $(pidof kubelet)")
        until("the kubelet is down", lambda: not machine.succeeds("pidof kubelet"))
        machine.run(f"kubectl delete pod {old} --force --grace-period 0; rm /root/hold")
        goes_on(last)
        assert machine.run(f"{FS} list shop/").count("invoice-") == 20

        # The pod is unready while its token is revoked, and recovers once the Secret holds a valid one.
        until("the pod is ready", is_ready)
        sidecar = machine.run(container_of(pod(), "mount"))
        machine.run(f"{FS} users token shop")
        until("the pod is unready", lambda: not is_ready())
        last = max(orders(log()), default=last)
        machine.run(guide("kubectl patch secret", "volumes.md"))
        until("the application goes on", lambda: max(orders(log()), default=0) > last + 1)
        until("the pod is ready", is_ready)
        assert machine.run(container_of(pod(), "mount")) == sidecar

        remove_dead_mount_if_killed(machine, uid, old_sidecar)

        # While the sidecar can't mount, the directory underneath stays closed and empty.
        last = orders(log())[-1]
        machine.run(f"{FS} users change shop --read other/; kill -9 $({process_of(pod(), 'mount')})")
        current_uid = machine.run(f"kubectl get pod {pod()} -o jsonpath={{.metadata.uid}}")
        underneath = f"/var/lib/kubelet/pods/{current_uid}/volumes/kubernetes.io~empty-dir/volume/data"
        # Only the next sidecar removes the dead mount, and the kubelet may back off before it starts one.
        listing = f"{ON_THE_NODE} find {underneath} -printf '%m %f,'"
        until("the dead mount is removed", lambda: machine.succeeds(listing))
        until("the sidecar fails", lambda: "needs a permission" in machine.run(f"kubectl describe pod {pod()}"))
        assert not is_ready()
        assert machine.run(listing) == "0 data,"
        assert "not permitted" in machine.attempt(f"{ON_THE_NODE} touch {underneath}/stray").stderr
        machine.run(f"{FS} users change shop --write shop/")
        goes_on(last)

        # Both are killed while the pod is deleted, and the application starts in a new pod with another mount.
        old, last = pod(), orders(log())[-1]
        machine.run(
            f"app=$({process_of(old, 'app')}) mount=$({process_of(old, 'mount')}); kill -STOP $app\n"
            f"kubectl delete pod {old} --wait=false\n"
            f'stopping="StopContainer for .*$({container_of(old, "app")})"\n'
            'until journalctl --unit k8s-unshare | grep --count "$stopping"; do sleep 1; done\n'
            "kill -9 $mount $app"
        )
        machine.run(f"kubectl wait --for=delete --timeout=5m pod/{old}")
        goes_on(last)

        # An application that notices nothing is restarted too.
        machine.run(f"{IDLE_APPLICATION} deploy/kubernetes/volume.yml; kubectl apply -f deploy/kubernetes/volume.yml")
        machine.run("kubectl rollout status deployment shop")
        until("it runs", lambda: "idle" in log())
        first = machine.run(container_of(pod(), "app"))
        machine.run(f"kill -9 $(pgrep --oldest --parent $({process_of(pod(), 'mount')}))")
        until("it runs again", lambda: machine.run(container_of(pod(), "app")) != first and "idle" in log())
        machine.run("kubectl delete -f deploy/kubernetes/volume.yml --cascade=foreground --timeout 5m")
        until("the kubelet has cleaned up", lambda: not machine.succeeds(f"test -e /var/lib/kubelet/pods/{uid}"))
        assert machine.run(f"{FS} list shop/").count("invoice-") == 20
        machine.run(ENFORCE + "restricted")
        assert "fuse.quintet" not in machine.run(f"{ON_THE_NODE} cat /proc/self/mountinfo")

    def test_an_upgrade_under_load(self, machine: ContainerMachine, token: str) -> None:
        machine.run("kubectl exec quintet-1 -- cat /var/lib/quintet/ca.pem | kubectl exec -i client -- tee ca.pem")
        machine.run("sed -i s/quintet:1/quintet:2/ deploy/kubernetes/secure.yml")
        with load(machine, PYTHON, "log", "quintet-client:8080", "https://quintet-client:8180", token, "ca.pem"):
            machine.run(guide("kubectl rollout status"))
        images = "kubectl get pod -l app.kubernetes.io/name=quintet -o jsonpath={.items[*].spec.containers[0].image}"
        assert machine.run(images).split() == 5 * ["localhost/quintet:2"]

    def test_the_nightly_backup_and_a_restore(self, machine: ContainerMachine, token: str) -> None:
        machine.run(f"{FS} write shop/prices 12")
        machine.run("sed -i -E 's/# (- .*# TLS)$/\\1/' deploy/kubernetes/quintet-backup.yml")
        _, authority, job = instructions("kubernetes/quintet-backup.yml")
        machine.run(authority + job.replace("--timeout=1h", "--timeout=5m"))
        machine.run(f"{FS} rm shop/prices")
        machine.run("kubectl delete -f deploy/kubernetes/quintet-backup.yml")  # The backups outlive the job.
        login, restore = instructions("kubernetes/restore.yml")
        machine.converse(login, "Token of admin: ", token)
        machine.run(restore)
        assert machine.run(f"{FS} read shop/prices") == "12"

    def test_a_lost_volume_and_a_damaged_log(self, machine: ContainerMachine) -> None:
        members = machine.run(f"{FS} health --wait 5m")
        machine.run("kubectl delete pvc data-quintet-1 --wait=false; kubectl delete pod quintet-1 --grace-period 1")
        await_new_address(machine, "quintet-1")
        machine.run(joining("kubernetes/secure.yml", 2, 1))

        volume = "/srv/" + machine.run("kubectl get pvc data-quintet-3 -o jsonpath={.spec.volumeName}")
        machine.run(
            f"pid=$({process_of('quintet-3', 'quintet')}); kill -STOP $pid\n"
            f"find {volume}/server-* -type f -size +0 -exec dd if=/dev/urandom of={{}} count=1 conv=notrunc \\;\n"
            "kill -9 $pid"
        )
        until("the server keeps failing", lambda: "CrashLoopBackOff" in machine.run("kubectl get pod quintet-3"))
        check, move_away = instructions("kubernetes/rescue.yml")
        done = machine.attempt(check)
        assert (done.returncode, "server-3: DAMAGED" in done.stdout) == (1, True), done.stdout + done.stderr
        machine.run(move_away)
        await_new_address(machine, "quintet-3")
        assert machine.run(joining("kubernetes/secure.yml", 2, 3)).endswith(members)
        machine.run(f"ls {volume}/.old-*/cluster.json")

    def test_a_lost_majority(self, machine: ContainerMachine) -> None:
        recover_from_a_lost_majority(machine)
        machine.run(joining("kubernetes/secure.yml", 2, 1, 3, 4, 5))
        assert machine.run(f"{FS} members").count(".quintet:8080") == 5


class TestWithoutUsers:
    """Each test leaves five healthy servers."""

    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def cluster(cls, machine: ContainerMachine) -> None:
        assert ALL_HEALTHY in machine.run(instructions("kubernetes/quintet.yml")[0])
        machine.run("cp deploy/kubernetes/quintet.yml ~/new-cluster.yml")
        machine.run("""sed -i 's/{"cluster": "quintet",/& "new_cluster": false,/' deploy/kubernetes/quintet.yml""")
        machine.run(f"kubectl apply -f deploy/kubernetes/quintet.yml; {FS} write greeting hello")

    def test_a_sixth_server(self, machine: ContainerMachine) -> None:
        machine.run(instructions("kubernetes/quintet.yml")[1])
        assert "5, 6" in machine.run(f"{FS} health --wait 5m")
        machine.run(f"{FS} members remove 6; kubectl scale statefulset quintet --replicas 5")
        machine.run("kubectl wait --for=delete --timeout=5m pod/quintet-6")
        assert ALL_HEALTHY in machine.run(f"{FS} health --wait 5m")

    def test_the_nightly_backup(self, machine: ContainerMachine) -> None:
        first_user, _, job = instructions("kubernetes/quintet-backup.yml")
        machine.run(first_user + job.replace("--timeout=1h", "--timeout=5m"))
        assert machine.run("cat /srv/volume-*/quintet/latest/files/greeting").startswith("hello")
        machine.run("kubectl exec client -- quintet-fs --servers quintet-client write anybody may")

    def test_clients_of_another_namespace_stay_with_their_cluster(self, machine: ContainerMachine) -> None:
        """Its servers have the same names as ours."""
        there = "kubectl --namespace other"
        machine.run(f"kubectl create namespace other; {there} apply -f ~/new-cluster.yml")
        machine.run(
            f"{there} rollout status statefulset quintet; {there} exec quintet-1 -- quintet-fs health --wait 5m"
        )
        client = "kubectl exec client -- quintet-fs"
        machine.run(f"{client} login quintet-client.other; {client} put /etc/passwd theirs/put; {client} logout")
        with load(machine, PYTHON, "theirs/log", "quintet-client.other:8080", "", "", ""):
            machine.run(f"{there} exec quintet-1 -- quintet-fs members add 6 quintet-6.quintet:8080")
            machine.run(f"{there} rollout restart statefulset quintet; {there} rollout status statefulset quintet")
        assert machine.run(f"{there} exec quintet-1 -- quintet-fs list theirs/").count("theirs/") == 2
        assert "theirs" not in machine.run(f"{FS} ls")

        machine.run(f"{there} delete -f ~/new-cluster.yml")
        machine.run(f"{there} wait --for=delete --timeout=5m pod --all")
        assert not failed_hooks(machine, "other")

    def test_a_lost_majority(self, machine: ContainerMachine) -> None:
        recover_from_a_lost_majority(machine)
        assert ALL_HEALTHY in machine.run(guide("members add"))
