"""Goal: a pod reaches the API throughout a rotation, without a restart. Method: on a joined node, a real container
sends requests through `kubectl proxy`, which reads the CA once like every program built on client-go.
Start it with `sh tests/manual.sh keys`."""

import json
import shutil
from pathlib import Path

from knarr.agent.daemons.containerd import import_images

from tests.support.clusters import KUBECTL, eventually, logs
from tests.support.hosts import HostCluster, hosts
from tests.support.key_rotation import Caller, join, succeeds

SCRIPT = """
/kubectl proxy >/dev/null &
until wget -qO /dev/null http://127.0.0.1:8001/api 2>/dev/null; do sleep 1; done
while true; do
  wget -qO /dev/null http://127.0.0.1:8001/api && echo ok || echo failed
  sleep 0.2
done
"""
TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token"


def pod() -> str:
    # The host's libraries too, because conda-forge's kubectl is linked dynamically.
    paths = {"kubectl": Path(shutil.which(KUBECTL)), "lib": Path("/lib"), "lib64": Path("/lib64")}
    paths = {name: path.resolve() for name, path in paths.items() if path.exists()}
    mounts = [{"name": name, "mountPath": f"/{name}", "readOnly": True} for name in paths]
    container = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", SCRIPT], "volumeMounts": mounts}
    container["resources"] = {"requests": {"cpu": "1"}}  # so that a busy machine does not starve it
    volumes = [{"name": name, "hostPath": {"path": str(path)}} for name, path in paths.items()]
    spec = {"nodeName": "second", "terminationGracePeriodSeconds": 0, "containers": [container], "volumes": volumes}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": spec})


def test_a_pod_reaches_the_api_throughout(tmp_path: Path, images: Path) -> None:
    with hosts(2) as places:
        first, second = (
            HostCluster(tmp_path / node, address, 6443, runtime, node=node, namespace=name)
            for node, runtime, (name, address) in zip(("first", "second"), ("hollow", "cri"), places, strict=True)
        )

        def more_requests() -> list[str]:
            count = len(first.kubectl("logs", "client").out.splitlines())
            return eventually(
                lambda: len(lines := first.ok("logs", "client").splitlines()) > count + 5 and lines, step=1
            )

        try:
            done = first.up()
            assert done.code == 0, done.err + logs(first)
            join(first, second)
            import_images(f"unix://{second.socket}", images)
            first.ok("apply", "-f", "-", stdin=pod())
            first.ok("wait", "--for=condition=Ready", "pod/client", "--timeout=120s")
            more_requests()
            tasks, old = second.tasks(), Caller.of(first, token=first.ok("exec", "client", "--", "cat", TOKEN))

            succeeds(first, "keys", "rotate")
            assert first.ok("exec", "client", "--", "cat", TOKEN) != old.token and old.code(first) == 200
            succeeds(first, "keys", "retire", "--grace", "65s")
            assert old.code(first) == 401
            assert set(more_requests()) == {"ok"} and second.tasks() == tasks
            first.ok("exec", "client", "--", "/kubectl", "get", "--raw", "/api")  # with the new CA alone
        finally:
            for made in (second, first):
                if made.data_dir.exists():
                    print(logs(made), first.kubectl("logs", "client", "--tail=9"))
                    made.down("--purge")
