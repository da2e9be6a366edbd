"""Goal: a rolling upgrade from an earlier release loses no write and restarts no pod. One from 0.2 also migrates to
the Raft CA. After one from 0.6, one master and three can go back with every write and its history.

Method: three masters and a node in network namespaces run real containers, while clients write to every master. On
the way, masters crash, go back, join and leave. Start it with `sh tests/manual.sh upgrade`.

usage: python -m tests.manual.upgrade.run RELEASE OLD_KNARR IMAGES
"""

import base64
import json
import shutil
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from knarr.kits.crypto.certificates import PEM, make_key, pem_of_key

from tests.manual.upgrade import features, way_back
from tests.manual.upgrade.machines import WAIT_SECONDS, Machine
from tests.manual.upgrade.writers import Writers
from tests.support import raft_port
from tests.support.clusters import KNARR, eventually
from tests.support.hosts import hosts

PODS = "/api/v1/namespaces/default/pods"
CSRS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
NODE_PORT = 30080
# Each start of the container serves a different page.
SERVE = "cat /proc/sys/kernel/random/uuid /config/text > /www/index.html && exec httpd -f -p 8080 -h /www"
BEGUN = time.monotonic()


def step(text: str) -> None:
    print(f"{time.monotonic() - BEGUN:5.0f} s  {text}", flush=True)


def deploy(master: Machine, count: int) -> None:
    """One web server on each host, behind a NodePort that leads to the host's own."""
    labels = {"app": "web"}
    container = {
        "name": "web",
        "image": "knarr.dev/busybox:1",
        "command": ["sh", "-c", SERVE],
        "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 2, "timeoutSeconds": 10},
        "volumeMounts": [{"name": "config", "mountPath": "/config"}, {"name": "www", "mountPath": "/www"}],
    }
    pod = {
        "containers": [container],
        "volumes": [{"name": "config", "configMap": {"name": "web"}}, {"name": "www", "emptyDir": {}}],
        "terminationGracePeriodSeconds": 1,
        "nodeSelector": labels,
    }
    for node in master.api("GET", "/api/v1/nodes")["items"]:
        label(master, node["metadata"]["name"], labels)
    template = {"metadata": {"labels": labels}, "spec": pod}
    port = {"port": 80, "targetPort": 8080, "nodePort": NODE_PORT}
    service = {"type": "NodePort", "externalTrafficPolicy": "Local", "selector": labels, "ports": [port]}
    for prefix, plural, content in (
        ("api/v1", "configmaps", {"data": {"text": "hello"}}),
        ("apis/apps/v1", "daemonsets", {"spec": {"selector": {"matchLabels": labels}, "template": template}}),
        ("api/v1", "services", {"spec": service}),
    ):
        master.api("POST", f"/{prefix}/namespaces/default/{plural}", {"metadata": {"name": "web"}} | content)
    eventually(lambda: len(ready_pods(master)) == count, WAIT_SECONDS, 1)


def label(master: Machine, node: str, labels: dict[str, str]) -> None:
    master.api("PATCH", f"/api/v1/nodes/{node}", {"metadata": {"labels": labels}})


def ready_pods(master: Machine) -> dict[str, tuple]:
    """By name: all that a restart of its pod would change."""
    found = {}
    for pod in master.api("GET", PODS)["items"]:
        for container in pod["status"].get("containerStatuses", ()):
            if container["ready"]:
                started = (container["containerID"], container["restartCount"], container["state"])
                found[pod["metadata"]["name"]] = (pod["metadata"]["uid"], pod["status"]["podIP"], *started)
    return found


def page(machine: Machine) -> str:
    def fetch() -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://{machine.address}:{NODE_PORT}/", timeout=10) as response:
                return response.read().decode()
        except OSError as error:
            raise AssertionError(f"{machine.name}: {error}") from None

    return eventually(fetch, WAIT_SECONDS, 1)


def signing_request(name: str, key) -> dict:
    """A request for a client certificate with the masters' group."""
    subject = x509.Name.from_rfc4514_string(f"CN={name},O=knarr:masters")
    request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    encoded = base64.b64encode(request.public_bytes(PEM)).decode()
    usages = ["digital signature", "client auth"]
    spec = {"request": encoded, "signerName": "kubernetes.io/kube-apiserver-client", "usages": usages}
    return {"metadata": {"name": name}, "spec": spec}


def approve(master: Machine, name: str) -> None:
    approval = {"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "Test"}]}}
    master.api("PATCH", f"{CSRS}/{name}/approval", approval)


def certificate_by_csr(master: Machine, directory: Path) -> Path:
    """The old release signs a certificate with the masters' group for any user whose request is approved."""
    key, path = make_key(), directory / "user.crt"
    master.api("POST", CSRS, signing_request("early", key))
    approve(master, "early")
    issued = eventually(lambda: master.api("GET", f"{CSRS}/early")["status"].get("certificate"), WAIT_SECONDS, 1)
    path.write_bytes(base64.b64decode(issued))
    path.with_suffix(".key").write_bytes(pem_of_key(key))
    return path


def kept(master: Machine, name: str, directory: Path) -> Path:
    """A copy of one of a master's certificates, with its key."""
    for suffix in ("crt", "key"):
        shutil.copy(master.pki / f"{name}.{suffix}", directory)
    return directory / f"{name}.crt"


def is_migrated(master: Machine) -> bool:
    return not (master.pki / "member.crt").exists()


def voters(master: Machine) -> set[str]:
    return {each["name"] for each in master.api("GET", "/knarr/v1/members")["members"] if each["voter"]}


def join_and_leave(guest: Machine, program: Path, master: Machine, migrated: bool) -> None:
    guest.program = program
    guest.knarr(*guest.join_arguments(master, "--master"), "--runtime", "hollow")
    eventually(lambda: guest.name in voters(master), WAIT_SECONDS, 1)
    assert is_migrated(guest) == migrated
    guest.knarr("leave")
    guest.name += "x"  # the old name stays taken for a while


def check_identities(masters: list[Machine], stale: list[Path], kubelet_client: Path) -> None:
    """stale: certificates of the cluster's CA that the old release accepted on the Raft port."""
    for master in masters:
        member = masters[0].pki / "raft.crt"
        assert raft_port.accepts(master.raft_address, member)
        assert not [each for each in stale if raft_port.accepts(master.raft_address, each)]
        for certificate in (member, kubelet_client, master.pki / "kubelet-client.crt"):
            assert master.request("GET", "/api", certificate=certificate)[0] == 401, certificate
        assert master.request("POST", CSRS, signing_request("late", make_key()))[0] == 403
    approve(masters[0], "pending")

    def outcome() -> dict | None:
        status = masters[0].api("GET", f"{CSRS}/pending")["status"]
        return status if "certificate" in status or len(status["conditions"]) > 1 else None

    status = eventually(outcome, WAIT_SECONDS, 1)
    assert "certificate" not in status and status["conditions"][-1]["type"] == "Failed", status


def upgrade_two_masters(masters: list[Machine], guest: Machine, old: Path, writers: Writers) -> None:
    """While one master is down, writes prove that the other two reach each other."""
    first, second, third = masters
    step("upgrading m1")
    first.stop()
    writers.wait_for_writes(second, third)
    first.start(KNARR)

    step("m3 crashes: a new and an old master are the majority")
    third.crash()
    writers.wait_for_writes(first, second)
    third.start()

    step("a new master joins at an old one, and an old master at a new one; both leave")
    join_and_leave(guest, KNARR, second, is_migrated(second))
    join_and_leave(guest, old, first, is_migrated(second))

    step("upgrading m2")
    second.stop()
    writers.wait_for_writes(first, third)
    second.start(KNARR)


def check_held_back(masters: list[Machine]) -> None:
    step("m3 is old, so new kinds and fields are held back")
    features.check_held_back(masters[:2], masters[2])


def upgrade_last_master(masters: list[Machine], writers: Writers) -> None:
    first, second, third = masters
    step("upgrading m3")
    third.stop()
    writers.wait_for_writes(first, second)
    third.start(KNARR)


def upgrade_node(masters: list[Machine], node: Machine) -> None:
    step("all masters serve the new kinds; a pod with a new field waits for n1")
    features.check_served(masters)
    features.create_waiting_pod(masters[0], node)

    step("upgrading n1")
    node.stop()
    node.start(KNARR)
    features.check_pod_starts(masters[0])


def roll(masters: list[Machine], node: Machine, guest: Machine, old: Path, writers: Writers) -> None:
    """The upgrade to the Raft CA."""
    first, second, third = masters
    upgrade_two_masters(masters, guest, old, writers)
    check_held_back(masters)

    step("m1 renews its certificates and crashes")
    assert {"member", "raft"} <= set(first.knarr("certs", "renew").replace(",", " ").split())
    first.crash()
    writers.wait_for_writes(second, third)
    first.start()

    step("upgrading m3; the others wait for it while it is down")
    third.stop()
    writers.wait_for_writes(first, second)
    assert [master.status()["cluster"]["standing"]["level"] for master in (first, second)] == [4, 4]
    assert not any(is_migrated(master) for master in masters)
    third.start(KNARR)
    features.finish_upgrade(masters)

    step("m2 crashes while the masters switch to the Raft CA")
    second.crash()
    eventually(lambda: is_migrated(first) and is_migrated(third), WAIT_SECONDS)
    writers.wait_for_writes(first, third)
    second.start()
    eventually(lambda: is_migrated(second), WAIT_SECONDS)
    upgrade_node(masters, node)


def reject_old_release(masters: list[Machine], guest: Machine, old: Path, writers: Writers) -> None:
    first, second, third = masters
    step("the old release neither starts nor joins any more; the new one joins")
    third.stop()
    writers.wait_for_writes(first, second)
    third.program = old
    done = third.attempt("up", "--detach")
    assert done.code == 1 and "start the newer version again" in done.err, done
    third.start(KNARR)
    assert is_migrated(third)
    guest.program = old
    done = guest.attempt(*guest.join_arguments(first, "--master"), "--runtime", "hollow")
    assert done.code == 1 and "upgrade it first" in done.err, done
    join_and_leave(guest, KNARR, first, migrated=True)
    writers.wait_for_writes(*masters)


def start_old_cluster(masters: list[Machine], node: Machine, old: Path, images: Path) -> None:
    first = masters[0]
    step("starting three masters and a node of the old release")
    first.knarr("init", "--node-name", first.name, "--node-ip", first.address)
    for master in masters[1:]:
        master.knarr(*master.join_arguments(first, "--master"))
    node.knarr(*node.join_arguments(first))
    eventually(lambda: len(voters(first)) == len(masters), WAIT_SECONDS, 1)

    step("m1 is upgraded and goes back")  # before there are pods, because `knarr down` ends them
    first.stop()
    first.start(KNARR)
    first.knarr("down")
    first.start(old)

    step("starting pods")
    first.knarr("image", "load", images)
    deploy(first, len(masters) + 1)


def deploy_databases(master: Machine) -> None:
    """A StatefulSet whose pods write a line of their own to a local volume once, and print it."""
    container = {
        "name": "db",
        "image": "knarr.dev/busybox:1",
        "command": [
            "sh",
            "-c",
            "[ -e /d/id ] || cat /proc/sys/kernel/random/uuid > /d/id; cat /d/id; exec sleep 86400",
        ],
        "volumeMounts": [{"name": "d", "mountPath": "/d"}],
    }
    labels, claim = {"app": "db"}, {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    spec = {
        "replicas": 2,
        "selector": {"matchLabels": labels},
        "template": {
            "metadata": {"labels": labels},
            "spec": {"containers": [container], "terminationGracePeriodSeconds": 1},
        },
        "volumeClaimTemplates": [{"metadata": {"name": "d"}, "spec": claim}],
    }
    master.api("POST", "/apis/apps/v1/namespaces/default/statefulsets", {"metadata": {"name": "db"}, "spec": spec})


def databases(master: Machine) -> list[str]:
    """What their volumes hold."""

    def read() -> list[str]:
        lines = [master.api("GET", f"{PODS}/db-{number}/log") for number in range(2)]
        assert all(lines)
        return lines

    return eventually(read, WAIT_SECONDS, 1)


def finish_from_0_3(masters: list[Machine], node: Machine, guest: Machine, old: Path, writers: Writers) -> None:
    check_held_back(masters)
    upgrade_last_master(masters, writers)
    step("m3 goes back once more, and the upgrade is finished")
    for program in (old, KNARR):
        masters[2].stop()
        masters[2].start(program)
    features.finish_upgrade(masters)
    upgrade_node(masters, node)
    reject_old_release(masters, guest, old, writers)


def finish_from_level_6(masters: list[Machine], node: Machine, guest: Machine, old: Path, writers: Writers) -> None:
    """No kind is held back, and the old release can still join until the upgrade is finished."""
    features.check_served(masters)
    upgrade_last_master(masters, writers)
    step("upgrading n1")
    node.stop()
    node.start(KNARR)
    step("a master of the old release joins and leaves")
    join_and_leave(guest, old, masters[0], migrated=True)
    writers.wait_for_writes(*masters)
    step("the upgrade is finished")
    assert "has risen from 6" in masters[0].knarr("upgrade", "finish")
    reject_old_release(masters, guest, old, writers)


def finish_at_same_level(masters: list[Machine], node: Machine, guest: Machine, old: Path, writers: Writers) -> None:
    upgrade_last_master(masters, writers)
    step("upgrading n1")
    node.stop()
    node.start(KNARR)
    writers.wait_for_writes(*masters)
    assert "nothing is held back" in masters[0].knarr("upgrade", "finish")


def upgrade_with_volumes(
    finish: Callable[..., None], machines: list[Machine], old: Path, images: Path, directory: Path
) -> None:
    """finish: upgrades the last master and the node."""
    *masters, node, guest = machines
    first, workers = masters[0], [*masters, node]
    start_old_cluster(masters, node, old, images)
    deploy_databases(first)
    stored = databases(first)
    eventually(lambda: len(ready_pods(first)) == len(workers) + len(stored), WAIT_SECONDS, 1)
    pods, pages = ready_pods(first), [page(each) for each in workers]

    writers = Writers(masters)
    with writers.running():
        upgrade_two_masters(masters, guest, old, writers)
        finish(masters, node, guest, old, writers)

    step("checking writes, pods, volumes and records")
    writers.check()
    assert [page(each) for each in workers] == pages
    eventually(lambda: ready_pods(first) == pods, WAIT_SECONDS, 1)
    for number in range(len(stored)):
        first.api("DELETE", f"{PODS}/db-{number}")
    eventually(
        lambda: (
            (now := ready_pods(first)).keys() == pods.keys()
            and now["db-0"] != pods["db-0"]
            and now["db-1"] != pods["db-1"]
        ),
        WAIT_SECONDS,
        1,
    )
    assert databases(first) == stored
    assert len({json.loads((each.data_dir / "group.json").read_bytes())["group"]["id"] for each in workers}) == 1
    report(writers, pods)


def report(writers: Writers, pods: dict[str, tuple]) -> None:
    step(
        f"passed: {len(writers.acknowledged)} acknowledged writes are on all masters, {len(pods)} pods never restarted;"
        f" the longest pause between writes was {writers.longest_pause():.1f} s"
    )


def upgrade_from_0_2(machines: list[Machine], old: Path, images: Path, directory: Path) -> None:
    *masters, node, guest = machines
    first, workers = masters[0], [*masters, node]
    start_old_cluster(masters, node, old, images)
    pods, pages = ready_pods(first), [page(each) for each in workers]
    assert len(set(pages)) == len(workers) and all(each.endswith("hello") for each in pages), pages
    stale = [certificate_by_csr(first, directory), kept(first, "member", directory)]
    assert all(raft_port.accepts(first.raft_address, each) for each in stale)
    kubelet_client = kept(first, "kubelet-client", directory)
    assert first.request("GET", "/api", certificate=kubelet_client)[0] == 200
    first.api("POST", CSRS, signing_request("pending", make_key()))

    writers = Writers(masters)
    with writers.running():
        writers.wait_for_writes(*masters)
        roll(masters, node, guest, old, writers)
        reject_old_release(masters, guest, old, writers)

    step("checking writes, pods and certificates")
    writers.check()
    assert [page(each) for each in workers] == pages
    eventually(lambda: len(ready_pods(first)) == len(pods), WAIT_SECONDS, 1)
    assert ready_pods(first) == pods
    for pod in first.api("GET", PODS)["items"]:  # the masters reach every agent
        first.api("GET", f"{PODS}/{pod['metadata']['name']}/log")
    check_identities(masters, stale, kubelet_client)

    step("replacing the keys that the old release made")
    first.knarr("keys", "rotate")
    assert first.request("GET", "/api", certificate=stale[0])[0] == 200
    first.knarr("keys", "retire", "--grace", "0s")
    assert [master.request("GET", "/api", certificate=stale[0])[0] for master in masters] == [401, 401, 401]
    assert [page(each) for each in workers] == pages and ready_pods(first) == pods
    report(writers, pods)


def go_back(master_count: int, machines: list[Machine], old: Path, images: Path, directory: Path) -> None:
    way_back.go_there_and_back(machines[:master_count], machines[3:4], images, step)


Scenario = Callable[[list[Machine], Path, Path, Path], None]
UPGRADES: dict[str, list[Scenario]] = {
    "0.2": [upgrade_from_0_2],
    "0.3": [partial(upgrade_with_volumes, finish_from_0_3)],
    "0.4": [partial(upgrade_with_volumes, finish_from_level_6)],
    "0.5": [partial(upgrade_with_volumes, finish_from_level_6)],
    "0.6": [partial(go_back, 1), partial(go_back, 3), partial(upgrade_with_volumes, finish_at_same_level)],
}


def run_on_new_hosts(scenario: Scenario, old: Path, images: Path) -> None:
    names = ("m1", "m2", "m3", "n1", "guest")
    directory = Path(tempfile.mkdtemp(prefix="knarr-upgrade-"))
    with hosts(len(names)) as places:
        machines = [Machine(name, *place, directory / name, old) for name, place in zip(names, places, strict=True)]
        try:
            scenario(machines, old, images, directory)
        except BaseException:
            for logs in directory.glob("*/logs"):
                shutil.copytree(logs, directory / f"{logs.parent.name}-logs")
            print(f"the hosts' logs are in {directory}", file=sys.stderr)
            raise
        finally:
            for machine in reversed(machines):
                machine.program = KNARR
                if machine.data_dir.exists() and (done := machine.attempt("down", "--purge", "--yes")).code != 0:
                    print(f"{machine.name} could not be removed: {done.err}", file=sys.stderr)
    assert not [machine.name for machine in machines if machine.data_dir.exists()]
    shutil.rmtree(directory)


if __name__ == "__main__":
    for each in UPGRADES[sys.argv[1]]:
        run_on_new_hosts(each, Path(sys.argv[2]).absolute(), Path(sys.argv[3]).absolute())
