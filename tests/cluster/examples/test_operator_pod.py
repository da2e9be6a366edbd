"""Goal: the manual's operator works in a pod, with its Role, Lease and probes. Method: the page's files and commands.
There is no registry, so the image has the Dockerfile's script, user and command, and mounts this machine's Python."""

import json
import os
import sys
import tarfile
from pathlib import Path

import knarr
from knarr.codec import yaml_load_all
from knarr.kits.oci import Archive, add_file, add_link

from tests.support.doc_examples import blocks, shell
from tests.support.hosts import HostCluster
from tests.support.operators import write_example
from tests.support.polling import DEADLINE_SECONDS, eventually

PROGRAMS = str(Path(sys.executable).parent)


def build_image(folder: Path, tag: str) -> Path:
    steps = dict(line.split(" ", 1) for line in (folder / "Dockerfile").read_text().splitlines())
    script = steps["COPY"].split()[1]

    def fill(tar: tarfile.TarFile) -> None:
        add_file(tar, script, (folder / script).read_bytes())
        for name in ("bin", "lib", "lib64"):
            add_link(tar, name, f"usr/{name}")

    archive, config = Archive(), {"Cmd": json.loads(steps["CMD"]), "User": steps["USER"], "Env": [f"PATH={PROGRAMS}"]}
    archive.image(f"docker.io/library/{tag}", [archive.layer(fill)], **config)
    archive.write(folder / "image.tar")
    return folder / "image.tar"


def mount_python(manifest: Path) -> None:
    [deployment] = yaml_load_all(manifest.read_bytes())
    paths = sorted({"/usr", sys.base_prefix, sys.prefix, str(Path(knarr.__file__).parents[1])})
    pod = deployment["spec"]["template"]["spec"]
    pod["volumes"] = [{"name": f"v{at}", "hostPath": {"path": path}} for at, path in enumerate(paths)]
    mounts = [{"name": f"v{at}", "mountPath": path, "readOnly": True} for at, path in enumerate(paths)]
    pod["containers"][0]["volumeMounts"] = mounts
    manifest.write_text(json.dumps(deployment))


def test_the_manuals_operator_runs_in_a_pod(real: HostCluster, tmp_path: Path) -> None:
    write_example(tmp_path)
    mount_python(tmp_path / "operator.yaml")
    build, commands = blocks("operators.md", "sh")[0].split("\n", 1)
    done = real.knarr("image", "load", build_image(tmp_path, build.split()[-2]))
    assert done.code == 0, done.err
    done = shell(commands, tmp_path, KUBECONFIG=real.kubeconfig, PATH=f"{PROGRAMS}:{os.environ['PATH']}")
    assert done.code == 0, done
    with knarr.Client.sync(real.kubeconfig) as client:
        spec = {"image": "shop:1", "replicas": 0}
        client.create({"apiVersion": "example.com/v1", "kind": "Web", "metadata": {"name": "shop"}, "spec": spec})
        web = client.wait("web/shop", "jsonpath={.status.ready}=0", timeout=DEADLINE_SECONDS)
        assert client.get("deployment/shop").metadata.ownerReferences[0].uid == web.metadata.uid
        [pod] = client.list("pods", labels={"app": "webs"})
        assert client.get("lease/webs").spec.holderIdentity.startswith(pod.metadata.name)
        metrics = client.http.request("GET", f"/api/v1/namespaces/default/pods/{pod.metadata.name}:8080/proxy/metrics")
        assert b'knarr_controller_reconciles_total{controller="webs"}' in metrics
        assert "probable mistake" not in client.logs(pod)
        client.delete("deployment/webs")
        eventually(lambda: not client.get("lease/webs").spec.holderIdentity)
