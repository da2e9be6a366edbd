"""Goal: the example of `sh deploy/up.sh` works, is shown, and can be changed afterwards. Method: the last part of
the script runs twice against a real cluster, followed by the kubectl commands of a new user."""

import re
import sys
from pathlib import Path

from tests.support.clusters import ROOT, Done, run
from tests.support.hosts import HostCluster

FILE = ROOT / "deploy" / "examples" / "hello" / "hello.yaml"
TEXT = "Hello from knarr"


def show(real: HostCluster, images: Path) -> Done:
    script = ROOT / "deploy" / "show.py"
    return run(*real.prefix, sys.executable, script, "--data-dir", real.data_dir, "--images", images, timeout=180)


def test_the_example_is_served_shown_and_can_be_changed(real: HostCluster, images: Path) -> None:
    pods = []
    for _ in range(2):
        done = show(real, images)
        assert done.code == 0, done.err
        assert f"<h1>{TEXT}</h1>" in done.out, done.out
        assert re.search(rf"^http://{re.escape(real.address)}:3\d{{4}}/$", done.out, re.MULTILINE), done.out
        assert re.search(r"^hello-\S+ +1/1 +Running", done.out, re.MULTILINE), done.out
        assert f"export KUBECONFIG={real.kubeconfig}" in done.out
        pods.append(real.ok("get", "pods", "-l", "app=hello", "-o", "name"))
    assert pods[0] == pods[1], "the second time finds everything in place"
    assert TEXT not in real.ok("get", "deployment,service,pod", "-o", "yaml"), "the text stands in the ConfigMap only"

    unchanged = real.kubectl("apply", "-f", str(FILE))
    assert (unchanged.code, unchanged.err) == (0, ""), "no warning of what was applied otherwise"
    assert [line.split()[-1] for line in unchanged.out.splitlines()] == ["unchanged"] * 3, unchanged.out
    changed = FILE.read_text().replace("replicas: 3", "replicas: 1")
    assert "deployment.apps/hello configured" in real.ok("apply", "-f", "-", stdin=changed)
    real.ok("rollout", "status", "deployment/hello", "--timeout=120s")
    real.ok("delete", "-f", str(FILE), "--wait=true")
