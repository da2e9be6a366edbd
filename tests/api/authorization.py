"""Generates requests with unusual paths, methods and parameters, and records what a kube-apiserver does with them.

usage: TARGET_KUBECONFIG=FILE PYTHONPATH=tests python tests/api/authorization.py COUNT > tests/api/authorization.txt

The server must be a throwaway one without controllers, with `--authorization-mode Node,RBAC` and the admission plugin
NodeRestriction. test_access.py replays that file against knarr, or the one that AUTHORIZATION_RECORDING names.
A line is `USER METHOD URL CODE OBJECTS`. All writes are dry runs.
"""

from __future__ import annotations

import json
import random
import re
import sys
import tempfile
from pathlib import Path

from targets import Target, given
from teams import ANONYMOUS, NODE, headers_of, populate

USERS = [ANONYMOUS, "viewer", "viewer", "admin", "admin", NODE, NODE, "by-name", "updater", "watcher", "lister"]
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
]
SELECTORS = [
    *("", "metadata.name%3Dmine", "metadata.name%3D%3Dmine", "metadata.name%3Dother", "metadata.name!%3Dmine"),
    *("spec.nodeName%3Dmine", "spec.nodeName!%3Dmine", "metadata.namespace%3Db", "+metadata.name%3Dmine"),
    *("metadata.name%3Dother,metadata.name%3Dmine", "metadata.name!%3Dx%5C,metadata.name%3Dmine"),
]
PARAMETERS = [
    *(f"fieldSelector={selector}" for selector in SELECTORS),
    *("field%53elector=metadata.name%3Dmine", "field%53elector=", "watch=1", "watch=false", "%77atch=true", "watch"),
]
STRAY_SEGMENTS = ["", ".", "..", "watch", "proxy", "status", "namespaces", "namespaces/b", "a", "other"]


def generate(rng: random.Random) -> tuple[str, str, str]:
    """User, method and URL."""
    prefix, resource, namespaced, subresources = rng.choice(RESOURCES)
    segments = prefix.split("/") + (["watch"] if rng.random() < 0.12 else [])
    if rng.random() < (0.85 if namespaced else 0.3):
        segments += ["namespaces", rng.choice("aaab")]
    segments.append(resource)
    if rng.random() < 0.6:
        segments.append(rng.choice("ab" if resource == "namespaces" else ["mine", "mine", "other", "new"]))
        if subresources and rng.random() < 0.5:
            segments.append(rng.choice(subresources.split()))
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


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        target = given(Path(directory))
        if target is None or len(sys.argv) != 2:
            sys.exit(__doc__)
        populate(target)
        sender, rng = Sender(target), random.Random(0)
        for _ in range(int(sys.argv[1])):
            request = generate(rng)
            code, objects = sender.send(*request)
            print(*request, code, *sorted(objects))


if __name__ == "__main__":
    main()
