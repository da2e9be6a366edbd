"""Sends generated requests with unusual paths, methods and parameters to kube-apiserver and knarr, and prints those
for which knarr allows more, or has a route that Kubernetes lacks.

usage: .venv/bin/python -m tests.api.authorization [COUNT] [--record]

It starts both servers on loopback, or uses the throwaway kube-apiserver of TARGET_KUBECONFIG. --record saves
kube-apiserver's first responses in authorization.txt, which test_access.py replays. A line there is
`USER METHOD URL CODE OBJECTS`. All writes are dry runs.
"""

import argparse
import json
import random
import re
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

from knarr.testing.cluster import Cluster

from tests.api.teams import ANONYMOUS, NODE, headers_of, populate
from tests.support.peer import Peer
from tests.support.targets import Target, given

RECORDING = Path(__file__).with_suffix(".txt")
RECORDED_COUNT = 1000
USERS = [ANONYMOUS, *["viewer", "admin", NODE, "root"] * 2, "by-name", "updater", "watcher", "lister"]
METHODS = ["GET"] * 8 + ["POST", "PUT", "PATCH", "DELETE"] * 2 + ["HEAD", "OPTIONS", "TRACE"]
# prefix, resource, whether it is namespaced, subresources
RESOURCES = [
    ("api/v1", "pods", True, "status log exec attach portforward proxy binding eviction ephemeralcontainers"),
    ("api/v1", "secrets", True, ""),
    ("api/v1", "configmaps", True, ""),
    ("api/v1", "services", True, "status proxy"),
    ("api/v1", "serviceaccounts", True, "token"),
    ("api/v1", "persistentvolumeclaims", True, "status"),
    ("api/v1", "namespaces", False, "status finalize"),
    ("api/v1", "nodes", False, "status proxy"),
    ("apis/apps/v1", "deployments", True, "status scale"),
    ("apis/coordination.k8s.io/v1", "leases", True, ""),
    ("apis/storage.k8s.io/v1", "volumeattachments", False, "status"),
    ("apis/resource.k8s.io/v1", "resourceslices", False, ""),
    ("apis/rbac.authorization.k8s.io/v1", "roles", True, ""),
    ("apis/certificates.k8s.io/v1", "certificatesigningrequests", False, "status approval"),
    ("apis/certificates.k8s.io/v1", "clustertrustbundles", False, ""),
    ("apis/certificates.k8s.io/v1", "podcertificaterequests", True, "status"),
    ("apis/events.k8s.io/v1", "events", True, ""),
    ("apis/authorization.k8s.io/v1", "localsubjectaccessreviews", True, ""),
    ("apis/authentication.k8s.io/v1", "selfsubjectreviews", False, ""),
    ("apis/teams.example/v1", "things", True, "status scale"),
]
OTHER_PATHS = ["api", "api/v1", "apis", "apis/apps", "apis/apps/v1", "metrics", "openapi/v3/apis/apps/v1", "logs"]
SELECTORS = [
    *("", "metadata.name%3Dmine", "metadata.name%3D%3Dmine", "metadata.name%3Dother", "metadata.name!%3Dmine"),
    *("spec.nodeName%3Dmine", "spec.nodeName!%3Dmine", "metadata.namespace%3Db", "+metadata.name%3Dmine"),
    *("metadata.name%3Dother,metadata.name%3Dmine", "metadata.name!%3Dx%5C,metadata.name%3Dmine"),
]
PARAMETERS = [
    *(f"fieldSelector={selector}" for selector in SELECTORS),
    *("field%53elector=metadata.name%3Dmine", "field%53elector=", "watch=1", "watch=false", "%77atch=true", "watch"),
    *("labelSelector=", "labelSelector=absent", "label%53elector=!absent", "namespace=b", "name=other"),
]
STRAY_SEGMENTS = ["", ".", "..", "watch", "proxy", "status", "namespaces", "namespaces/b", "a", "other"]


def generate(rng: random.Random) -> tuple[str, str, str]:
    """User, method and URL."""
    prefix, resource, namespaced, subresources = rng.choice(RESOURCES)
    segments = prefix.split("/") + rng.choices([[], ["watch"], ["proxy"]], [86, 12, 2])[0]
    if rng.random() < (0.85 if namespaced else 0.3):
        segments += ["namespaces", rng.choice("aaab")]
    segments.append(resource)
    if rng.random() < 0.6:
        segments.append(rng.choice("ab" if resource == "namespaces" else ["mine", "mine", "other", "new"]))
        if subresources and rng.random() < 0.5:
            segments.append(rng.choice(subresources.split()))
    if rng.random() < 0.05:
        segments = rng.choice(OTHER_PATHS).split("/")
    while rng.random() < 0.3:
        distort(rng, segments)
    query = "&".join(["dryRun=All", *rng.choices(PARAMETERS, k=rng.choice([0, 0, 1, 2, 3]))])
    return rng.choice(USERS), rng.choice(METHODS), f"/{'/'.join(segments)}?{query}"


def distort(rng: random.Random, segments: list[str]) -> None:
    at = rng.randrange(len(segments))
    match rng.randrange(5):
        case 0 if segments[at][:1].isalpha():
            segments[at] = f"%{ord(segments[at][0]):02x}{segments[at][1:]}"
        case 1:
            segments[at : at + 2] = ["%2F".join(segments[at : at + 2])]
        case 2:
            segments[at] = ""
        case _:
            segments.insert(at + 1, rng.choice(STRAY_SEGMENTS))


class Sender:
    """Sends requests, and does not wait for the end of watches."""

    def __init__(self, target: Target) -> None:
        self._connections = {certified: target.connect(certified) for certified in (False, True)}

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()

    def send(self, user: str, method: str, url: str) -> tuple[int, set[str]]:
        """The code, and the objects of teams.py in the response."""
        name = (re.findall(r"/(mine|other|new|a|b)\b", url) or ["new"])[-1]
        body = {"POST": {"metadata": {"name": "new"}}, "PUT": {"metadata": {"name": name}}, "PATCH": {}}.get(method)
        connection = self._connections[user != ANONYMOUS]
        connection.request(method, url, None if body is None else json.dumps(body), headers_of(user, method))
        with connection.getresponse() as response:
            if response.status == 200 and "atch" in url:
                connection.close()
                return 200, set()
            content = response.read()
        found = json.loads(content) if response.status == 200 and method == "GET" and content[:1] == b"{" else {}
        listed = [item.get("metadata", {}) for item in found.get("items") or [found]]
        ours = [each for each in listed if each.get("name") in ("mine", "other", "a", "b")]
        return response.status, {f"{each.get('namespace', '')}/{each['name']}" for each in ours}


def record(target: Target, count: int) -> Iterator[str]:
    rng = random.Random(0)
    with closing(Sender(target)) as sender:
        for _ in range(count):
            request = generate(rng)
            code, objects = sender.send(*request)
            yield " ".join([*request, str(code), *sorted(objects)])


def differences(target: Target, recording: Iterable[str]) -> Iterator[str]:
    """Replays kube-apiserver's lines. Yields those for which the target's response is wrong."""
    with closing(Sender(target)) as sender:
        for line in recording:
            user, method, url, recorded, *visible = line.split()
            code, objects = sender.send(user, method, url)
            if not is_right(method, url, (int(recorded), set(visible)), (code, objects)):
                yield f"{line}: got {code} {sorted(objects)}"


def is_right(method: str, url: str, recorded: tuple[int, set[str]], response: tuple[int, set[str]]) -> bool:
    (expected, visible), (code, objects) = recorded, response
    path = url.partition("?")[0]
    if expected in (401, 403):
        return code in (401, 403, 404)
    if expected < 300 and "%" not in path and not ("/watch/" in path and method != "GET"):
        return code < 300 and objects == visible
    if expected < 300 or (method, expected) == ("HEAD", 405):  # knarr serves HEAD like GET
        return objects <= visible
    if expected == 404:
        # For these paths Kubernetes authorizes something else before it finds no route.
        return code == 404 or (code == 403 and ("%" in path or "1/proxy/" in path))
    if expected == 400 and method in ("GET", "DELETE") and ("/watch/" in path or "metadata.namespace" in url):
        return not objects  # authorized by both; knarr applies a field selector that Kubernetes rejects
    return code >= 400


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("count", nargs="?", type=int, default=20_000)
    parser.add_argument("--record", action="store_true")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        peer = given(directory)
        if peer is None:
            kubernetes = stack.enter_context(Peer(directory / "kubernetes", controllers=False).running())
            peer = stack.enter_context(closing(Target(kubernetes.kubeconfig, directory, foreign=True)))
        populate(peer)
        recording = list(record(peer, arguments.count))
        if arguments.record:
            RECORDING.write_text("".join(f"{line}\n" for line in recording[:RECORDED_COUNT]))
        cluster = stack.enter_context(Cluster(controllers=()))
        own = stack.enter_context(closing(Target(cluster.kubeconfig, directory / "knarr")))
        populate(own)
        wrong = list(differences(own, recording))
    print(*wrong, f"{len(wrong)} of {len(recording)} requests differ", sep="\n")
    sys.exit(bool(wrong))


if __name__ == "__main__":
    main()
