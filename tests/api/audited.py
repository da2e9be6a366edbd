"""Requests whose audit events must equal those of kube-apiserver.

usage: .venv/bin/python -m tests.api.audited

This starts a kube-apiserver, and saves its events in audited.jsonl, which test_audit.py compares with knarr's. Each
request has its name as its Audit-ID. Times, uids, revisions and credentials are replaced by placeholders.
"""

import http.client
import json
import re
import ssl
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from knarr import Client, codec
from knarr.cluster.pki import host_certificates
from knarr.kits.crypto.certificates import CertificateSpec

from tests.api import aggregated, webhooks
from tests.support.peer import APISERVER, Peer
from tests.support.polling import DEADLINE_SECONDS, eventually

RECORDING = Path(__file__).with_suffix(".jsonl")
POLICY = Path(__file__).with_name("audit-policy.yaml")
PROTOBUF, MERGE = "application/vnd.kubernetes.protobuf", "application/merge-patch+json"
RBAC, ADMISSION = "/apis/rbac.authorization.k8s.io/v1", "/apis/admissionregistration.k8s.io/v1"
# The policy gives the first three the level of their name.
GROUPS = dict.fromkeys(("metadata", "request", "full", "trimmed", "matched"), "system:masters")
GROUPS |= {"dev": "developers", "system:node:n1": "system:nodes"}
PLACEHOLDERS = (
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z", "MICROTIME"),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", "TIME"),
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UID"),
    (r'(?<="resourceVersion": ")\d+', "REVISION"),
    (r"(?<=X509SHA256=)[0-9a-f]{64}", "HASH"),
    (r"eyJ[\w.-]+", "TOKEN"),
    (r"(?<=127\.0\.0\.1:)\d+", "PORT"),
)


class Sender:
    """Sends requests as the users of GROUPS, and remembers their names."""

    def __init__(self, port: int, pki_dir: Path) -> None:
        self.port, self.pki, self.names = port, pki_dir, []
        self.contexts = {user: ssl.create_default_context(cafile=pki_dir / "ca.crt") for user in (None, *GROUPS)}
        for user, group in GROUPS.items():
            self.contexts[user].load_cert_chain(*self.issue(CertificateSpec(f"as-{user}", user, group)))

    def issue(self, leaf: CertificateSpec) -> tuple[Path, Path]:
        host_certificates.ensure_certificate(self.pki, leaf, *host_certificates.ensure_authority(self.pki))
        return self.pki / f"{leaf.file}.crt", self.pki / f"{leaf.file}.key"

    def connect(self, user: str | None) -> http.client.HTTPSConnection:
        context = self.contexts[user]
        return http.client.HTTPSConnection("127.0.0.1", self.port, context=context, timeout=DEADLINE_SECONDS)

    def __call__(self, name: str, user: str | None, method: str, path: str, body: Any = None, **headers: str) -> Any:
        """Without a name, the request is not compared. Returns the response; one without a kind if it is no JSON."""
        sent = {"user-agent": "audited", "content-type": "application/json", "accept": "application/json"}
        sent |= {key.replace("_", "-"): value for key, value in headers.items()} | ({"audit-id": name} if name else {})
        assert name not in self.names
        self.names += [name] if name else []
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection = self.connect(user)
        try:
            connection.request(method, path, data, sent)
            response = connection.getresponse()
            if "watch=true" in path and response.status == 200:
                return response.readline()
            content = response.read()
        finally:
            connection.close()
        return json.loads(content) if content.startswith(b"{") else {"kind": ""}

    def create(self, path: str, body: dict[str, Any]) -> Any:
        made = self("", "full", "POST", path, body)
        assert made["kind"] != "Status" or made["reason"] == "AlreadyExists", made
        return made

    def namespace(self, name: str, labels: dict[str, str] | None = None) -> str:
        self.create("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels or {}}})
        self.create(f"/api/v1/namespaces/{name}/serviceaccounts", named("default"))
        path = f"/api/v1/namespaces/{name}"
        eventually(lambda: "not found" not in str(self("", "full", "POST", f"{path}/pods?dryRun=All", pod("probe"))))
        return path


def named(name: str, **fields: Any) -> dict[str, Any]:
    return {"metadata": {"name": name}, **fields}


def pod(name: str, **spec: Any) -> dict[str, Any]:
    fixed = {"schedulerName": "none", "automountServiceAccountToken": False}
    return named(name, spec={"containers": [{"name": "c", "image": "i:1"}], **fixed, **spec})


def deployment(name: str) -> dict[str, Any]:
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod("", hostNetwork=True)["spec"]}
    return named(name, spec={"selector": {"matchLabels": {"a": "b"}}, "template": template})


def verbs(send: Sender, user: str) -> None:
    """Every verb and encoding, at the level of this user."""

    def ask(name: str, *request: Any, **headers: str) -> Any:
        return send(f"{user}/{name}", user, *request, **headers)

    space = send.namespace(user)
    maps, one = f"{space}/configmaps", f"{space}/configmaps/a"
    made = ask("create", "POST", maps, named("a", data={"k": "<v>"}, unknown=1))
    ask("create-again", "POST", maps, named("a"))
    ask("create-invalid", "POST", maps, named("A"))
    ask("create-broken", "POST", maps, b"{", accept="application/yaml")
    ask("create-yaml", "POST", maps, b"metadata: {name: b}", content_type="application/yaml", accept="application/yaml")
    wire = codec.protobuf_encode({"apiVersion": "v1", "kind": "ConfigMap"} | named("c", data={"k": "v"}))
    ask("create-protobuf", "POST", maps, wire, content_type=PROTOBUF, accept=PROTOBUF)
    ask("update", "PUT", one, made | {"data": {"k": "w"}})
    ask("update-conflict", "PUT", one, made, accept=PROTOBUF)
    ask("patch", "PATCH", f"{one}?dryRun=All", {"data": {"l": "x"}}, content_type=MERGE)
    ask("json-patch", "PATCH", one, [{"op": "remove", "path": "/data"}], content_type="application/json-patch+json")
    applied = {"apiVersion": "v1", "kind": "ConfigMap"} | named("d")
    ask("apply", "PATCH", f"{maps}/d?fieldManager=m", applied, content_type="application/apply-patch+yaml")
    ask("get", "GET", f"{maps}/c?pretty=true")
    ask("get-missing", "GET", f"{maps}/none")
    ask("get-metadata", "GET", one, accept=f"{PROTOBUF};as=PartialObjectMetadata;g=meta.k8s.io;v=v1")
    ask("list-one", "GET", f"{maps}?fieldSelector=metadata.name%3Dc", accept=PROTOBUF)
    ask("watch", "GET", f"{maps}?watch=true")
    ask("watch-invalid", "GET", f"{maps}?watch=true&fieldSelector=a%3Db")
    ask("delete", "DELETE", one, accept=PROTOBUF)
    ask("delete-options", "DELETE", f"{maps}/b", {"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0})
    ask("delete-collection", "DELETE", f"{maps}?labelSelector=a%3Db")
    ask("create-generated", "POST", f"{space}/secrets?dryRun=All", {"metadata": {"generateName": "A-"}, "type": 1})
    ask("create-pod", "POST", f"{space}/pods", pod("p"))
    ask("pod-status", "PATCH", f"{space}/pods/p/status", {"status": {"message": "m"}}, content_type=MERGE)
    ask("bind", "POST", f"{space}/pods/p/binding", named("p", target={"name": "n1"}))
    ask("log", "GET", f"{space}/pods/p/log")
    ask("exec", "POST", f"{space}/pods/p/exec?command=id&stdout=true", connection="Upgrade", upgrade="SPDY/3.1")
    ask("proxy-missing", "GET", f"{space}/pods/none/proxy/")
    eviction = named("p", apiVersion="policy/v1", kind="Eviction")
    ask("evict", "POST", f"{space}/pods/p/eviction?dryRun=All", eviction)
    send.create(f"/apis/apps/v1/namespaces/{user}/deployments", deployment("d"))
    ask("scale", "PUT", f"/apis/apps/v1/namespaces/{user}/deployments/d/scale", named("d", spec={"replicas": 2}))
    ask("token", "POST", f"{space}/serviceaccounts/default/token", {"spec": {"expirationSeconds": 600}})
    review = {"spec": {"user": "dev", "nonResourceAttributes": {"path": "/metrics", "verb": "get"}}}
    ask("review", "POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review)
    ask("deprecated", "GET", f"{space}/endpoints")
    ask("namespace", "GET", space)
    ask("aggregated", "POST", f"/apis/far.example.com/v1/namespaces/{user}/things", named("t"))
    ask("version", "GET", "/version")
    ask("unknown-path", "GET", "/nothing")
    leases = f"/apis/coordination.k8s.io/v1/namespaces/{user}/leases"
    lease = send.create(leases, named("l", spec={"holderIdentity": "h"}))
    for second in range(3):  # the last one takes the short way of renewals
        lease["spec"]["renewTime"] = f"2030-01-01T00:00:0{second}.000000Z"
        lease["metadata"].pop("managedFields", None)
        lease = send(f"{user}/renew" if second == 2 else "", user, "PUT", f"{leases}/l", lease)


def identities(send: Sender) -> None:
    space = send.namespace("team")
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]}
    send.create(f"{RBAC}/namespaces/team/roles", named("reader", rules=[rule]))
    subjects = [{"kind": "Group", "name": "developers"}, {"kind": "ServiceAccount", "name": "default"}]
    binding = named("readers", subjects=subjects, roleRef={"kind": "Role", "name": "reader"})
    send.create(f"{RBAC}/namespaces/team/rolebindings", binding)
    one = f"{space}/configmaps/a"
    send.create(f"{space}/configmaps", named("a"))
    eventually(lambda: send("", "dev", "GET", one)["kind"] == "ConfigMap")
    token = send.create(f"{space}/serviceaccounts/default/token", {"spec": {}})["status"]["token"]
    eventually(lambda: send("", None, "GET", one, authorization=f"Bearer {token}")["kind"] == "ConfigMap")
    send("allowed", "dev", "GET", one)
    send("denied", "dev", "POST", f"{space}/secrets", named("s"))
    send("denied-watch", "dev", "GET", f"{space}/secrets?watch=true")
    send("denied-path", "dev", "GET", "/metrics")
    send("service-account", None, "GET", one, authorization=f"Bearer {token}")
    send("node", "system:node:n1", "GET", "/api/v1/namespaces/team/services/none")
    send("node-denied", "system:node:n1", "GET", f"{space}/secrets/s")
    send("wrong-token", None, "GET", one, authorization="Bearer wrong")
    send("wrong-token-watch", None, "GET", f"{space}/pods?watch=true", authorization="Bearer wrong")
    send("anonymous", None, "GET", "/livez")
    other = {"impersonate_user": "ann", "impersonate_group": "developers", "impersonate_extra_scope": "a"}
    send("impersonated", "metadata", "GET", one, impersonate_uid="7", **other)
    # Each has another sender, because kube-apiserver first tries the mode that has last worked for a sender.
    send("impersonated-denied", "request", "DELETE", one, impersonate_user="system:serviceaccount:team:default")
    send("impersonated-user", "full", "GET", one, impersonate_user="ann", impersonate_group="developers")
    send("impersonated-node", "trimmed", "GET", one, impersonate_user="system:node:n1")
    send("impersonated-nobody", "dev", "GET", one, impersonate_uid="7", impersonate_extra_scope="a")
    send("impersonation-denied", "dev", "GET", one, impersonate_user="ann")
    send("forwarded", "metadata", "GET", one, x_forwarded_for="192.0.2.1, junk, 192.0.2.2", x_real_ip="192.0.2.3")
    send("long-agent", "metadata", "GET", "/version", user_agent='"' + "a" * 1030)
    send("odd-method", "metadata", "PURGE", "/nothing")
    send("discovery", "full", "GET", "/apis/coordination.k8s.io")
    send("cold-route", "metadata", "GET", "/api/v1/componentstatuses/none")
    send("trimmed", "trimmed", "PUT", one, send("", "full", "PATCH", one, {"data": {"k": "v"}}, content_type=MERGE))
    send("trimmed-list", "trimmed", "GET", f"{space}/configmaps")


def matching(send: Sender) -> None:
    """The rules for the user `matched`. What an event has at which stage tells which rule has matched."""
    paths = """/api/v1/nodes/x /api/v1/nodes/x/status /api/v1/namespaces/x/pods/x /api/v1/namespaces/x/pods/x/status
    /api/v1/namespaces/x/services/x /api/v1/namespaces/x/services/x/status /api/v1/namespaces/x/secrets/x
    /api/v1/namespaces/x/secrets/y /api/v1/namespaces/x/secrets?fieldSelector=metadata.name%3Dx /api/v1/namespaces/y
    /api/v1/namespaces/y/secrets/y /api/v1/persistentvolumes/x /apis/batch/v1/namespaces/x/jobs/x/status
    /apis/apps/v1/namespaces/x/deployments/x /livez /livez/ping /readyz /readyz/ping
    /apis/coordination.k8s.io/v1/namespaces/x/leases/x"""
    for path in paths.split():
        send(f"matched {path}"[:64], "matched", "GET", path)
    send("matched verb", "matched", "DELETE", "/api/v1/nodes/x")


def pod_security(send: Sender) -> None:
    prefix = "pod-security.kubernetes.io/"
    labels = {f"{prefix}enforce": "baseline", f"{prefix}audit": "restricted", f"{prefix}audit-version": "v1.25"}
    pods = f"{send.namespace('guarded', labels)}/pods"
    send("pod-security-audit", "metadata", "POST", pods, pod("p"))
    send("pod-security-denied", "metadata", "POST", pods, pod("q", hostPID=True))
    send("pod-security-template", "metadata", "POST", "/apis/apps/v1/namespaces/guarded/deployments", deployment("d"))
    label = {"metadata": {"labels": {"a": "b"}}}
    send("pod-security-label", "metadata", "PATCH", f"{pods}/p", label, content_type=MERGE)
    send("pod-security-privileged", "metadata", "PATCH", "/api/v1/namespaces/full/pods/p", label, content_type=MERGE)


def admission(send: Sender, hook: webhooks.Webhook) -> None:
    space = send.namespace("reviewed")

    def rule(resource: str) -> dict[str, Any]:
        return {"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": [resource]}

    def webhook(name: str, answer: webhooks.Answer, resource: str = "secrets", **more: Any) -> dict[str, Any]:
        fixed = {"sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule(resource)]}
        return {"name": f"{name}.example.com", "clientConfig": hook.on(f"/{name}", answer), **fixed, **more}

    def judge(request: dict[str, Any]) -> dict[str, Any]:
        return {"allowed": request["name"] != "bad", "auditAnnotations": {"seen": request["name"], "no/key": "x"}}

    spec = {
        "matchConstraints": {"resourceRules": [rule("configmaps")]},
        "validations": [{"expression": "!object.metadata.name.startsWith('bad')", "message": "a bad name"}],
        "auditAnnotations": [{"key": "name", "valueExpression": "string(object.metadata.name)"}],
    }
    send.create(f"{ADMISSION}/validatingadmissionpolicies", named("names", spec=spec))
    binding = named("names", spec={"policyName": "names", "validationActions": ["Deny", "Audit"]})
    send.create(f"{ADMISSION}/validatingadmissionpolicybindings", binding)
    unrelated = webhook("unrelated", webhooks.allow, "limitranges")
    broken = webhook("broken", lambda _: None, failurePolicy="Ignore")
    label = webhooks.change({"value": {"a": "b"}, "path": "/metadata/labels", "op": "add"})
    mutating = [unrelated, webhook("first", webhooks.allow, reinvocationPolicy="IfNeeded"), webhook("label", label)]
    send.create(f"{ADMISSION}/mutatingwebhookconfigurations", named("changes", webhooks=[*mutating, broken]))
    validating = [unrelated, webhook("judge", judge), broken]
    send.create(f"{ADMISSION}/validatingwebhookconfigurations", named("checks", webhooks=validating))
    for resource in ("configmaps", "secrets"):
        probe = f"{space}/{resource}?dryRun=All"
        eventually(lambda probe=probe: send("", "full", "POST", probe, named("bad"))["kind"] == "Status")
    eventually(lambda: "labels" in send("", "full", "POST", f"{space}/secrets?dryRun=All", named("a"))["metadata"])
    send("policy-allowed", "metadata", "POST", f"{space}/configmaps", named("good"))
    send("policy-denied", "metadata", "POST", f"{space}/configmaps", named("bad"))
    send("webhooks", "metadata", "POST", f"{space}/secrets", named("good"))
    send("webhooks-patch", "request", "POST", f"{space}/secrets", named("fine"))
    send("webhooks-denied", "metadata", "POST", f"{space}/secrets", named("bad"))


class Kubelet(BaseHTTPRequestHandler):
    """Has one line of logs, and ends every command at once."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.close_connection = True
        if self.headers["upgrade"]:
            self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n")
        else:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 5\r\n\r\nline\n")

    do_POST = do_GET


@contextmanager
def node(send: Sender) -> Iterator[None]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*send.issue(CertificateSpec("n1", "system:node:n1", "system:nodes", ("n1", "127.0.0.1"))))
    with ThreadingHTTPServer(("127.0.0.1", 0), Kubelet) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": server.server_port}},
        }
        send.create("/api/v1/nodes", named("n1", status=status))
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()


def send_all(port: int, pki_dir: Path, kubeconfig: Path, directory: Path) -> list[str]:
    """Returns the names of the requests."""
    send = Sender(port, pki_dir)
    for name in ("aggregated", "webhook"):
        (directory / name).mkdir()
    with ExitStack() as stack:
        client = stack.enter_context(Client.sync(kubeconfig))
        eventually(lambda: client.get("configmap", "extension-apiserver-authentication", namespace="kube-system"))
        far = stack.enter_context(aggregated.serving(directory / "aggregated", client))
        far.paths["/apis/far.example.com/v1"] = {"kind": "APIResourceList", "resources": []}
        client.create(far.api_service("far.example.com"))
        eventually(lambda: send("", "full", "GET", "/apis/far.example.com/v1")["kind"] == "APIResourceList")
        stack.enter_context(node(send))
        for user in ("metadata", "request", "full"):
            verbs(send, user)
        identities(send)
        matching(send)
        pod_security(send)
        admission(send, stack.enter_context(webhooks.serving(directory / "webhook")))
    return send.names


def events_of(log: Path, names: list[str]) -> dict[str, list[Any]]:
    """The events of each request, with placeholders, once the streams have ended."""

    def read() -> dict[str, list[Any]]:
        found: dict[str, list[Any]] = {name: [] for name in names}
        for line in log.read_text().split("\n")[:-1]:
            if (event := json.loads(line))["auditID"] in found:
                found[event["auditID"]].append(event)
        assert found[names[-1]], "the last request is missing"
        for name, events in found.items():
            assert not events or not events[-1]["user"] or events[-1]["stage"] == "ResponseComplete", name
        return found

    return {name: [general(event) for event in events] for name, events in eventually(read).items()}


def general(event: dict[str, Any]) -> Any:
    annotations = event.get("annotations", {})
    for key in [key for key in annotations if key.startswith("apiserver.latency.k8s.io/")]:  # of slow requests only
        del annotations[key]
    if extra := event["user"].get("extra"):  # knarr also tells which host a certificate belongs to
        event["user"]["extra"] = {key: values for key, values in extra.items() if not key.startswith("knarr.dev/")}
    if event.get("responseObject", {}).get("kind") in ("TokenRequest", "SubjectAccessReview"):
        event["responseObject"]["metadata"].pop("managedFields", None)  # knarr has none in what it does not store
    text = json.dumps(event)
    for pattern, placeholder in PLACEHOLDERS:
        text = re.sub(pattern, placeholder, text)
    return json.loads(text)


def record() -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        flags = {APISERVER: [f"--audit-policy-file={POLICY.resolve()}", f"--audit-log-path={directory}/audit.log"]}
        with Peer(directory / "peer", controllers=False, flags=flags).running() as peer:
            events = events_of(directory / "audit.log", send_all(peer.port, peer.pki, peer.kubeconfig, directory))
    lines = (json.dumps(event, separators=(",", ":")) for each in events.values() for event in each)
    RECORDING.write_text("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    record()
