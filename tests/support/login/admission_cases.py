"""Requests under a default for Pod Security, and kube-apiserver's responses. See cases.py."""

import json
import ssl
import urllib.error
import urllib.request

from tests.support.polling import DEADLINE_SECONDS, eventually

LABEL = "pod-security.kubernetes.io"
CONFIGURATION = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "AdmissionConfiguration",
    "plugins": [
        {
            "name": "PodSecurity",
            "configuration": {
                "apiVersion": "pod-security.admission.config.k8s.io/v1",
                "kind": "PodSecurityConfiguration",
                "defaults": {"enforce": "baseline", "enforce-version": "v1.30", "warn": "restricted"},
                "exemptions": {"namespaces": ["exempt"], "usernames": ["trusted"], "runtimeClasses": ["sandbox"]},
            },
        }
    ],
}


def send(server, method: str, path: str, body: dict, user: str = "") -> tuple[int, str]:
    """The code, and the error's message or the warnings."""
    pki = server.data_dir / "pki"
    context = ssl.create_default_context(cafile=pki / "ca.crt")
    context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
    headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
    headers |= {"Impersonate-User": user, "Impersonate-Group": "system:masters"} if user else {}
    url = f"https://{server.address}:{server.port}{path}"
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=context), urllib.request.ProxyHandler({}))
    try:
        with opener.open(request, timeout=DEADLINE_SECONDS) as response:
            warnings = response.headers.get_all("Warning", [])
            return response.status, "; ".join(json.loads(each.removeprefix("299 - ")) for each in warnings)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)["message"]


def check_pod_security(server) -> None:
    def namespace(name: str, **labels: str) -> tuple[int, str]:
        metadata = {"name": name, "labels": {f"{LABEL}/{key}": value for key, value in labels.items()}}
        result = send(server, "POST", "/api/v1/namespaces", {"metadata": metadata})
        send(server, "POST", f"/api/v1/namespaces/{name}/serviceaccounts", {"metadata": {"name": "default"}})
        return result

    def pod(namespace: str, user: str = "", query: str = "?dryRun=All", **spec) -> tuple[int, str]:
        body = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "web:1"}], **spec}}
        code, text = send(server, "POST", f"/api/v1/namespaces/{namespace}/pods{query}", body, user)
        return code, text.partition('": ')[0].removeprefix('pods "p" is forbidden: ')

    def relabel(name: str, level: str) -> tuple[int, str]:
        return send(
            server, "PATCH", f"/api/v1/namespaces/{name}", {"metadata": {"labels": {f"{LABEL}/enforce": level}}}
        )

    runtime = {"metadata": {"name": "sandbox"}, "handler": "sandbox"}
    assert send(server, "POST", "/apis/node.k8s.io/v1/runtimeclasses", runtime) == (201, "")
    assert namespace("plain") == namespace("open", enforce="privileged") == (201, "")
    assert namespace("strict", enforce="restricted") == namespace("quiet", warn="privileged") == (201, "")
    ignored = 'namespace "exempt" is exempt from Pod Security, and the policy (enforce={}:v1.30) will be ignored'
    assert namespace("exempt", enforce="restricted") == (201, ignored.format("restricted"))

    warned = (201, 'would violate PodSecurity "restricted:latest')
    assert pod("plain") == pod("open", hostPID=True) == warned
    assert pod("plain", hostPID=True) == (403, 'violates PodSecurity "baseline:v1.30')
    assert pod("strict") == (403, 'violates PodSecurity "restricted:v1.30')
    assert pod("quiet") == pod("exempt", hostPID=True) == pod("strict", "trusted", hostPID=True) == (201, "")
    assert pod("plain", query="", hostPID=True, runtimeClassName="sandbox") == (201, "")
    assert pod("open", query="", hostPID=True) == warned

    assert relabel("plain", "restricted") == (200, "")  # its only pod is exempt
    assert relabel("exempt", "privileged") == relabel("exempt", "baseline") == (200, "")
    code, warnings = relabel("open", "baseline")
    assert (code, warnings.split("; ")[1]) == (200, "p: host namespaces")
    eventually(lambda: pod("open", hostPID=True)[0] == 403)


def check_external_ips(server) -> None:
    path, denied = "/api/v1/namespaces/default/services", "Use of external IPs is denied by admission control"
    service = {"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80}]}}
    claim = {"spec": service["spec"] | {"externalIPs": ["192.0.2.1"]}}
    assert send(server, "POST", path, service | claim) == (403, f'services "s" is forbidden: {denied}')
    assert send(server, "POST", path, service) == (201, "")
    assert send(server, "PATCH", f"{path}/s", claim) == (403, f'services "s" is forbidden: {denied}')
