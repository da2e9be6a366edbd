"""Goal: a release loses no request, although its server starts slowly, has no probe, and exits at once on SIGTERM.
Method: one node with real containers. A client keeps each DNS answer for five seconds, as the TTL allows."""

import json
from pathlib import Path

from tests.support.clusters import KNARR, eventually, run
from tests.support.web_pods import IMAGE, nodes, start_pod

CLIENT = """
for round in $(seq 120); do
  address=$(nslookup -type=a web.default.svc.cluster.local | sed -n '/^Name/,$s/^Address: *//p' | head -1)
  for request in $(seq 20); do wget -qO- $address:8000/version >>/answers || echo lost >>/answers; sleep 0.2; done
done
"""


def manifests(version: str, start_seconds: int) -> str:
    serve = f"sleep {start_seconds}; echo {version} >/version; trap 'exit 0' TERM; httpd -f -p 8000 -h / & wait"
    labels = {"app": "web"}
    container = {"name": "web", "image": IMAGE, "command": ["sh", "-c", serve]}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment"}
    deployment["spec"] = {"selector": {"matchLabels": labels}, "template": template}
    service = {"apiVersion": "v1", "kind": "Service"}
    service["spec"] = {"clusterIP": "None", "selector": labels, "ports": [{"port": 8000}]}
    return "\n---\n".join(json.dumps(each | {"metadata": {"name": "web"}}) for each in (deployment, service))


def test_a_good_release_loses_no_request(tmp_path: Path, images: Path) -> None:
    with nodes(tmp_path, images, 1) as (node,):

        def release(version: str, start_seconds: int) -> None:
            (file := tmp_path / "web.yaml").write_text(manifests(version, start_seconds))
            command = ("apply", "--atomic", "--watch", "0s", "-f", file, "--kubeconfig", node.kubeconfig)
            done = run(*node.prefix, KNARR, *command)
            assert done.code == 0, done.out + done.err

        def answers() -> list[str]:
            return node.kubectl("exec", "client", "--", "cat", "/answers").out.split()

        release("one", 0)
        start_pod(node, "client")
        eventually(lambda: "one" in node.kubectl("exec", "client", "--", "wget", "-qO-", "web:8000/version").out)
        node.ok("exec", "client", "--", "sh", "-c", f"({CLIENT}) >/dev/null 2>&1 &")
        eventually(answers)
        release("two", 3)
        eventually(lambda: len(node.json("get", "pods", "-l", "app=web")["items"]) == 1, step=1)
        eventually(lambda: answers()[-1] == "two", step=1)
        assert set(answers()) == {"one", "two"}
