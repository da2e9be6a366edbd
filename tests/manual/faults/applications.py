"""The applications of the scenarios, and what their users see."""

from typing import Any

from tests.cluster.diagnosis.manifests import container, deployment, service
from tests.manual.faults.site import Host
from tests.support.clusters import run
from tests.support.polling import eventually

PAGE_BYTES = 100_000
SERVE = f"echo ok >/www/small; head -c {PAGE_BYTES} /dev/zero >/www/large; exec httpd -f -p 8080 -h /www"
NODE_PORT = 30080
START_SECONDS_MAX = 300


def web(script: str = SERVE, **fields: Any) -> dict[str, Any]:
    """The container of a web server."""
    ready = {"tcpSocket": {"port": 8080}, "periodSeconds": 5, "timeoutSeconds": 30}
    return container(script, **{"ports": [{"containerPort": 8080}], "readinessProbe": ready} | fields)


def await_rollout(master: Host, workload: str = "deployment/web", namespace: str = "default") -> None:
    arguments = ("rollout", "status", workload, "-n", namespace, f"--timeout={START_SECONDS_MAX}s")
    master.ok(*arguments, timeout=2 * START_SECONDS_MAX)


def start_web(master: Host, namespace: str = "default", **options: Any) -> None:
    """The Deployment `web`, with its Service."""
    master.apply(deployment(web(), **options), service(), namespace=namespace)
    await_rollout(master, namespace=namespace)


def publish_web(master: Host, node: Host) -> None:
    """The same on this node, with a node port."""
    published = service(type="NodePort")
    published["spec"]["ports"][0]["nodePort"] = NODE_PORT
    master.apply(deployment(web(), nodeName=node.node), published)
    eventually(lambda: serves(master), START_SECONDS_MAX, step=3)


def serves(host: Host, page: str = "small") -> bool:
    """Whether a client outside of the cluster gets a page through this host's node port."""
    return fetches(f"http://{host.address}:{NODE_PORT}/{page}")


def service_answers(master: Host, namespace: str) -> bool:
    address = master.http("GET", f"/api/v1/namespaces/{namespace}/services/web")[1]["spec"]["clusterIP"]
    return fetches(f"http://{address}/small", *master.prefix)


def fetches(url: str, *prefix: str) -> bool:
    return run(*prefix, "curl", "--silent", "--fail", "--noproxy", "*", "--max-time", "5", url).code == 0


def runs(master: Host, target: str, script: str, namespace: str = "default") -> bool:
    """Whether a script succeeds in a container. An `exec` that fails is no answer."""
    return master.ok("exec", "-n", namespace, target, "--", "sh", "-c", f"({script}) >&2; echo $?") == "0\n"
