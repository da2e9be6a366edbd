"""With deploy/monitoring, a healthy cluster fires no alert, while a filling volume and a lost master fire theirs.
`tests/manual.sh monitoring` runs this.

usage: python -m tests.manual.monitoring.run PROMETHEUS

Method: three masters with real containers, and the unchanged manifests; the program is packed under the name of their
image. Prints each step; an assertion fails where the cluster is not as expected.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

from knarr.agent.daemons.containerd import pause_archive
from knarr.kits.oci import add_file

from deploy.images.build import busybox_files, find_busybox, shared_libraries
from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster
from tests.support.polling import eventually
from tests.support.processes import exit_on_sigterm
from tests.support.programs import ROOT

MANIFESTS = ROOT / "deploy" / "monitoring"
(IMAGE,) = re.findall(r"image: (\S+)", (MANIFESTS / "statefulset.yaml").read_text())
NAMESPACE = "--namespace=knarr-monitoring"
DEADLINE_SECONDS = 600
AFTER_AN_ERROR = {"apiserver_request_terminations_total", "aggregator_unavailable_apiservice_total"}
# These have labels, so they appear only with their first value. This cluster does not use their features.
AFTER_FIRST_USE = {
    "apiserver_authentication_jwt_authenticator_jwks_fetch_last_*",
    "apiserver_impersonation_attempts_duration_seconds",
    "apiserver_impersonation_attempts_total",
    "apiserver_manifest_admission_config_controller_*",
    "apiserver_mutating_admission_policy_check_duration_seconds",
    "apiserver_mutating_admission_policy_check_total",
    "kubelet_podcertificate_states",
}
NOT_SCRAPED = {"kubernetes_healthcheck", "kubernetes_healthchecks_total"}
LABELS = {"apiserver_id_hash"}
WORKLOAD = """
apiVersion: v1
kind: PersistentVolume
metadata: {{name: small}}
spec:
  capacity: {{storage: 10Mi}}
  accessModes: [ReadWriteOnce]
  local: {{path: {path}}}
  nodeAffinity:
    required:
      nodeSelectorTerms: [{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}]}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: small}}
spec: {{storageClassName: "", accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: writer}}
spec: {{selector: {{app: writer}}, ports: [{{port: 80}}]}}
---
apiVersion: v1
kind: Pod
metadata: {{name: writer, labels: {{app: writer}}}}
spec:
  terminationGracePeriodSeconds: 1
  initContainers: [{{name: ends, image: "{image}", command: [sleep, "1"]}}]  # for kubelet_terminated_containers_total
  containers: [{{name: c, image: "{image}", command: [sleep, "9999"], volumeMounts: [{{name: v, mountPath: /v}}]}}]
  volumes: [{{name: v, persistentVolumeClaim: {{claimName: small}}}}]
"""


def build_image(program: Path, out: Path) -> None:
    """Like the real one, it has busybox beside the program."""
    archive, busybox = pause_archive("pause:1"), find_busybox()
    assert busybox is not None

    def add_program(tar: tarfile.TarFile) -> None:
        add_file(tar, "bin/prometheus", program.read_bytes())
        for library in shared_libraries(program):
            add_file(tar, str(library.relative_to("/")), library.read_bytes())

    layers = [archive.layer(busybox_files(Path(busybox))), archive.layer(add_program)]
    archive.image(IMAGE, layers, Entrypoint=["/bin/prometheus"])
    archive.write(out)


@contextmanager
def small_disk(path: Path) -> Iterator[Path]:
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=10m", "tmpfs", path], check=True)
    try:
        yield path
    finally:
        subprocess.run(["umount", path], check=True)


def get(master: HostCluster, path: str) -> Any:
    url = f"http://127.0.0.1:9090/api/v1/{path}"
    return json.loads(master.ok("exec", NAMESPACE, "prometheus-0", "--", "wget", "-qO-", url))["data"]


def query(master: HostCluster, expression: str) -> list[dict[str, str]]:
    return [each["metric"] for each in get(master, f"query?query={quote(expression)}")["result"]]


def wait_for_alerts(master: HostCluster, *expected: tuple[str, str]) -> None:
    """Until exactly these fire, and no other is pending. expected: the name, and what it is about."""

    def check() -> bool:
        found = set()
        for alert in get(master, "alerts")["alerts"]:
            labels = alert["labels"]
            subject = labels.get("persistentvolumeclaim") or labels.get("member") or labels.get("node")
            found.add((labels["alertname"], subject, alert["state"]))
        # A volume that fills so fast is also predicted to be full soon; that alert waits for half an hour.
        found -= {("KnarrVolumeFillingUp", "small", "pending")} if expected else set()
        assert found == {(*each, "firing") for each in expected}, found
        return True

    eventually(check, DEADLINE_SECONDS, step=5)


def check_healthy(master: HostCluster) -> None:
    documented = (ROOT / "docs" / "reference" / "metrics.md").read_text().partition("## What differs")[0]
    rules = "\n".join(rule["query"] for group in get(master, "rules")["groups"] for rule in group["rules"])
    name = r"\b(?:knarr|kube[a-z]*|apiserver|aggregator|scheduler|workqueue|rest|process|storage|volume_manager)_\w+\*?"
    expected = set(re.findall(name, documented + rules)) - AFTER_AN_ERROR - AFTER_FIRST_USE - NOT_SCRAPED - LABELS

    def check() -> bool:
        targets = get(master, "targets?state=active")["activeTargets"]
        assert [each["health"] for each in targets] == ["up"] * 12, [each["lastError"] for each in targets]
        names = get(master, "label/__name__/values")
        patterns = (each.replace("*", ".*") + "(_count)?" for each in sorted(expected))
        assert not (missing := [each for each in patterns if not any(re.fullmatch(each, n) for n in names)]), missing
        assert query(master, 'container_network_receive_bytes_total{image!="", pod="writer"}')
        assert query(master, "kubeproxy_network_programming_duration_seconds_count > 0")
        return True

    eventually(check, DEADLINE_SECONDS, step=5)
    time.sleep(30)  # two more evaluations of the rules
    evaluated = [rule for group in get(master, "rules")["groups"] for rule in group["rules"]]
    assert [rule for rule in evaluated if rule["health"] != "ok"] == []
    assert query(master, "count_over_time(ALERTS[1m])") == [], "an alert has been pending"
    assert len(query(master, "min_over_time(knarr_backup_last_success_timestamp_seconds[1h]) == 0")) == 3
    assert query(master, 'count_over_time(ALERTS{alertname=~"KnarrBackup.*"}[1h])') == [], "before the first backup"


def run(masters: list[HostCluster], disk: Path) -> None:
    leader, _, last = masters
    for each in masters[:2]:
        leader.ok("cordon", each.node)  # Prometheus must outlive the leader
    print(leader.ok("apply", "-k", str(MANIFESTS)), flush=True)
    leader.ok("apply", "-f", "-", stdin=WORKLOAD.format(path=disk, node=last.node, image=IMAGE))
    leader.ok("rollout", "status", NAMESPACE, "statefulset/prometheus")
    leader.ok("wait", "pod/writer", "--for=condition=Ready", "--timeout=120s")

    print("a healthy cluster has all series, and no alert", flush=True)
    check_healthy(last)

    print("a volume fills up", flush=True)
    last.ok("exec", "writer", "--", "dd", "if=/dev/zero", "of=/v/data", "bs=100k", "count=100")
    filling = ("KnarrVolumeFillingUp", "small")
    wait_for_alerts(last, filling)
    last.ok("exec", "writer", "--", "rm", "/v/data")

    print("the first master, which leads, is killed", flush=True)
    assert [each["instance"] for each in query(last, "knarr_leader == 1")] == [f"{leader.address}:{leader.port}"]
    state = json.loads((leader.data_dir / "run" / "state.json").read_text())
    for process in (state["supervisor"], *state["roles"].values()):
        os.kill(process["pid"], signal.SIGKILL)
    wait_for_alerts(last, ("KnarrMasterLost", leader.node), ("KnarrNodeDown", leader.node))

    print("it returns, and the alerts end", flush=True)
    done = leader.up()
    assert done.code == 0, done.err
    wait_for_alerts(last)


def main(program: Path) -> None:
    exit_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="knarr-monitoring-") as scratch, small_disk(Path(scratch, "disk")) as disk:
        build_image(program, image := Path(scratch, "image.tar"))
        with cluster_of(Path(scratch), image, masters=3, nodes=0) as masters:
            try:
                run(masters, disk)
            except AssertionError:
                print(masters[-1].kubectl("describe", NAMESPACE, "pod/prometheus-0").out)
                print(masters[-1].kubectl("logs", NAMESPACE, "prometheus-0", "--tail=30").out)
                raise
    print("passed")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
