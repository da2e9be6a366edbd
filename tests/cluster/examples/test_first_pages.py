"""Goal: the examples that a newcomer copies work. Method: they run on a hollow cluster. `tests/manual.sh tutorial` runs
the whole tutorial with containers."""

import re
from pathlib import Path

from tests.support import tutorial
from tests.support.clusters import Cluster
from tests.support.doc_examples import blocks, shell


def follow(script: str, home: Path, kubeconfig: Path | str = "") -> str:
    done = shell('sudo() { "$@"; }\n' + script, home, KUBECONFIG=kubeconfig)
    assert done.code == 0, done
    return done.out


def in_namespace(name: str) -> str:
    return f'knarr create namespace {name} >/dev/null; knarr() {{ "$KNARR" "$@" -n {name}; }}\n'


def test_the_tutorials_manifest_rolls_out(hollow: Cluster, tmp_path: Path) -> None:
    (tmp_path / "shop.yaml").write_text(tutorial.files()["shop.yaml"])
    for command in next(each for each in tutorial.sessions() if "create namespace" in each[0].text):
        assert command.matches(follow(command.text, tmp_path, hollow.kubeconfig))


def test_the_deployment_is_updated_and_rolled_back(hollow: Cluster, tmp_path: Path) -> None:
    (tmp_path / "web.yaml").write_text(blocks("deployments.md", "yaml")[0])
    follow(in_namespace("web") + blocks("deployments.md", "sh")[0], tmp_path, hollow.kubeconfig)
    spec = hollow.json("get", "deployment/web", "-n", "web")["spec"]
    assert (spec["replicas"], spec["template"]["spec"]["containers"][0]["image"]) == (5, "shop:1")


def test_the_database_gets_a_password_and_keeps_its_data_in_a_claim(hollow: Cluster, tmp_path: Path) -> None:
    (tmp_path / "db.yaml").write_text(blocks("workloads.md", "yaml")[0])
    follow(in_namespace("db") + blocks("workloads.md", "sh")[0], tmp_path, hollow.kubeconfig)
    [container] = hollow.json("get", "pod/db-0", "-n", "db")["spec"]["containers"]
    secret, mount = container["envFrom"][0]["secretRef"]["name"], container["volumeMounts"][0]
    assert hollow.json("get", "secret", secret, "-n", "db")["data"]["POSTGRES_PASSWORD"]
    assert hollow.json("get", f"pvc/{mount['name']}-db-0", "-n", "db")["status"]["phase"] == "Bound"
    assert Path(container["env"][0]["value"]).is_relative_to(mount["mountPath"])


def test_copies_of_the_kubeconfig_reach_the_cluster(hollow: Cluster, tmp_path: Path) -> None:
    on_master, on_laptop, _ = blocks("access.md", "sh")
    assert hollow.node in follow(on_master.replace("/var/lib/knarr", str(hollow.data_dir)), tmp_path)
    copy = tmp_path / ".kube/knarr.conf"
    assert copy.stat().st_mode & 0o077 == 0
    copy.write_text(re.sub("server: .*", f"server: https://{hollow.address}:1", copy.read_text()))
    (laptop := tmp_path / "laptop").mkdir()
    on_laptop = on_laptop.replace("192.168.1.10:6443", f"{hollow.address}:{hollow.port}")
    assert hollow.node in follow(on_laptop.replace("scp host1:", f"cp {tmp_path}/"), laptop)
