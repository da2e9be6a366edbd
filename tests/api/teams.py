"""A small cluster that several users share, for tests of access. It needs no controllers.

The namespaces `a` and `b` each have objects named `mine` and `other`. The pod a/mine runs on the node `mine`. Nodes and
pods have no addresses, so that no proxy request leaves the server.
"""

from typing import Any

from tests.support.polling import eventually
from tests.support.targets import Answer, Target

Object = dict[str, Any]

RBAC = "/apis/rbac.authorization.k8s.io/v1"
THINGS = "/apis/teams.example/v1"
NODE = "system:node:mine"
ANONYMOUS = "anonymous"
CONTAINER = {"name": "c", "image": "i"}
POD = {"containers": [CONTAINER]}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}


def named(name: str, **fields: Any) -> Object:
    return fields | {"metadata": {"name": name} | fields.get("metadata", {})}


def rule(verbs: str, resources: str, **fields: Any) -> Object:
    return {"verbs": verbs.split(), "apiGroups": ["*"], "resources": resources.split()} | fields


def resource_slice(node: str) -> Object:
    return {"driver": "a.example", "nodeName": node, "pool": {"name": "p", "resourceSliceCount": 1}}


# user: the namespace of the binding (empty for the whole cluster), and the rule
ROLES = {
    "viewer": ("a", rule("get list watch", "pods pods/log pods/status configmaps services namespaces deployments")),
    "admin": ("a", rule("*", "*")),
    "by-name": ("a", rule("*", "*", resourceNames=["mine"])),
    "updater": ("a", rule("update patch", "*")),
    "watcher": ("", rule("watch", "*")),
    "lister": ("", rule("list", "*")),
    "root": ("", rule("*", "*")),
    "role-editor": ("", rule("patch", "clusterroles clusterrolebindings")),
}


def headers_of(user: str, method: str) -> dict[str, str]:
    """The administrator impersonates the user; an empty one is the administrator."""
    headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
    if user not in ("", ANONYMOUS):
        headers["Impersonate-User"] = user
    return headers | ({"Impersonate-Group": "system:nodes"} if user.startswith("system:node:") else {})


def send(target: Target, user: str, request: str, body: Any = None, content_type: str = "") -> Answer:
    """Send `METHOD PATH` as a dry run."""
    method, path = request.split()
    headers = headers_of(user, method) | ({"Content-Type": content_type} if content_type else {})
    path += "&dryRun=All" if "?" in path else "?dryRun=All"
    return target.http(method, path, body, headers=headers, certified=user != ANONYMOUS)


def ensure(target: Target, path: str, name: str, **fields: Any) -> None:
    response = target.http("POST", path, named(name, **fields))
    assert response.code in (201, 409), response.body


def grant(target: Target, user: str, *rules: Object) -> None:
    """Give a user these rules in the whole cluster, and wait until they apply."""
    verb = rules[-1]["verbs"][0]
    name = f"{user}-{verb}"
    ensure(target, f"{RBAC}/clusterroles", name, rules=rules)
    role, subjects = {"kind": "ClusterRole", "name": name}, [{"kind": "User", "name": user}]
    ensure(target, f"{RBAC}/clusterrolebindings", name, roleRef=role, subjects=subjects)
    review = ("POST /apis/authorization.k8s.io/v1/selfsubjectrulesreviews", {"spec": {"namespace": "a"}})
    eventually(lambda: rules[-1] in send(target, user, *review).json()["status"]["resourceRules"])


def pod_token(target: Target) -> str:
    """A token of the pod a/mine."""
    spec = {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "mine"}}
    return str(target.post("/api/v1/namespaces/a/serviceaccounts/mine/token", {"spec": spec})["status"]["token"])


def populate(target: Target) -> None:
    _define_things(target)
    for namespace in "ab":
        ensure(target, "/api/v1/namespaces", namespace)
        ensure(target, f"/api/v1/namespaces/{namespace}/serviceaccounts", "default")
    for user, (namespace, granted) in ROLES.items():
        name = f"team-{user}"
        ensure(target, f"{RBAC}/clusterroles", name, rules=[granted])
        path = f"{RBAC}/namespaces/{namespace}/rolebindings" if namespace else f"{RBAC}/clusterrolebindings"
        ensure(
            target, path, name, roleRef={"kind": "ClusterRole", "name": name}, subjects=[{"kind": "User", "name": user}]
        )
    for name in ("mine", "other"):
        ensure(target, "/api/v1/nodes", name)
        attachment = {"attacher": "a.example", "nodeName": name, "source": {"persistentVolumeName": name}}
        ensure(target, "/apis/storage.k8s.io/v1/volumeattachments", name, spec=attachment)
        ensure(target, "/apis/resource.k8s.io/v1/resourceslices", name, spec=resource_slice(name))
        _workload(target, "a", name, node=name)
        _workload(target, "b", name, node="other")


def _define_things(target: Target) -> None:
    schema = {"openAPIV3Schema": {"type": "object"}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    names = {"plural": "things", "kind": "Thing"}
    spec = {"group": "teams.example", "scope": "Namespaced", "names": names, "versions": [version]}
    ensure(target, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "things.teams.example", spec=spec)
    eventually(lambda: target.http("GET", f"{THINGS}/things").code == 200)


def _workload(target: Target, namespace: str, name: str, node: str) -> None:
    core = f"/api/v1/namespaces/{namespace}"
    for plural in ("secrets", "configmaps", "serviceaccounts"):
        ensure(target, f"{core}/{plural}", name)
    ensure(target, f"{core}/persistentvolumeclaims", name, spec=CLAIM)
    ensure(target, f"{THINGS}/namespaces/{namespace}/things", name, apiVersion="teams.example/v1", kind="Thing")
    ensure(target, f"{core}/services", name, spec={"clusterIP": "None"})
    ensure(target, f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases", name)
    volumes = [
        {"name": "s", "secret": {"secretName": name}},
        {"name": "c", "persistentVolumeClaim": {"claimName": name}},
        {"name": "t", "projected": {"sources": [{"serviceAccountToken": {"audience": "used", "path": "t"}}]}},
    ]
    ensure(target, f"{core}/pods", name, spec=POD | {"nodeName": node, "serviceAccountName": name, "volumes": volumes})
    labels = {"app": name}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": POD}}
    ensure(target, f"/apis/apps/v1/namespaces/{namespace}/deployments", name, spec=spec)
