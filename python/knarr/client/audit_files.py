"""Reads the two files of the audit log: the Policy, and the kubeconfig of the webhook.

Each reader returns JSON that refers to no other file, so that it can be handed to another master.
"""

import base64
import binascii
import json
import os
import re
from typing import Any, Final
from urllib.parse import urlsplit

from knarr.client.kubeconfig_file import ConfigError
from knarr.files import kube_file
from knarr.files.kube_file import FieldSteps, KubeFile, KubeFileError, OneOf, Required, Unsupported
lazy from knarr._core import Transport
lazy from knarr.client.http import transport
lazy from knarr.client.kubeconfig import Connection

_STAGES: Final = [OneOf("RequestReceived", "ResponseStarted", "ResponseComplete", "Panic")]
_RULE: Final = {
    "level": Required(OneOf("None", "Metadata", "Request", "RequestResponse")),
    "users": [str],
    "userGroups": [str],
    "verbs": [str],
    "resources": [{"group": str, "resources": [str], "resourceNames": [str]}],
    "namespaces": [str],
    "nonResourceURLs": [str],
    "omitStages": _STAGES,
    "omitManagedFields": bool,
}
_POLICY: Final = {"metadata": object, "rules": Required([_RULE]), "omitStages": _STAGES, "omitManagedFields": bool}
_GROUP: Final = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")

_CLUSTER: Final = {
    "server": Required(str),
    "certificate-authority": str,
    "certificate-authority-data": str,
    "tls-server-name": str,
    "insecure-skip-tls-verify": bool,
    "proxy-url": str,
    "disable-compression": bool,  # nothing is compressed
    "extensions": object,
}
_USER: Final = {
    **dict.fromkeys(("client-certificate", "client-certificate-data", "client-key", "client-key-data"), str),
    **dict.fromkeys(("token", "tokenFile", "username", "password"), str),
    **dict.fromkeys(
        ("exec", "auth-provider", "as", "as-uid", "as-groups", "as-user-extra"),
        Unsupported("use a client certificate, a token or a password"),
    ),
    "extensions": object,
}
_CONTEXT: Final = {"cluster": Required(str), "user": str, "namespace": str, "extensions": object}
_KUBECONFIG: Final = {
    "current-context": Required(str),
    "contexts": [{"name": str, "context": Required(_CONTEXT)}],
    "clusters": [{"name": str, "cluster": Required(_CLUSTER)}],
    "users": [{"name": str, "user": _USER}],
    "preferences": object,
    "extensions": object,
}


def read_policy(path: str) -> str:
    """Read an audit Policy. Raises KubeFileError. Source: k8s.io/apiserver, `pkg/apis/audit/validation`."""
    file = kube_file.read(path, "Policy", ("audit.k8s.io/v1",), _POLICY)
    for index, rule in enumerate(file.value["rules"]):
        _check_rule(file, rule, ("rules", index))
    file.value.pop("metadata", None)
    return json.dumps(file.value, indent=1, sort_keys=True)


def _check_rule(file: KubeFile, rule: dict[str, Any], at: FieldSteps) -> None:
    if rule.get("nonResourceURLs") and (rule.get("resources") or rule.get("namespaces")):
        raise file.error((*at, "nonResourceURLs"), "cannot be in one rule with resources or namespaces")
    for index, url in enumerate(rule.get("nonResourceURLs", ())):
        if url != "*" and (not url.startswith("/") or "*" in url[:-1]):
            raise file.error((*at, "nonResourceURLs", index), "must begin with /, and may have a * only at its end")
    for index, each in enumerate(rule.get("resources", ())):
        group = each.get("group", "")
        if group not in ("", "*") and (len(group) > 253 or not _GROUP.fullmatch(group)):
            problem = f'{json.dumps(group)} is not an API group, such as apps, or "" for the core group'
            raise file.error((*at, "resources", index, "group"), problem)
        if each.get("resourceNames") and not each.get("resources"):
            raise file.error((*at, "resources", index, "resourceNames"), "needs at least one entry in resources")


def read_webhook(path: str) -> str:
    """Read the webhook's kubeconfig, keeping its current context and inlining its files. Raises KubeFileError."""
    file = kube_file.read(path, "Config", ("v1",), _KUBECONFIG)
    context, at = _find_entry(file, "context", file.value["current-context"], ("current-context",))
    cluster, cluster_at = _find_entry(file, "cluster", context["cluster"], (*at, "cluster"))
    user, user_at = _find_entry(file, "user", context["user"], (*at, "user")) if context.get("user") else ({}, at)
    _check_url(file, cluster, (*cluster_at, "server"), ("https", "http"))
    _check_url(file, cluster, (*cluster_at, "proxy-url"), ("http", "socks5"))
    authority = _inline_pem(file, cluster, (*cluster_at, "certificate-authority"), b"CERTIFICATE")
    certificate = _inline_pem(file, user, (*user_at, "client-certificate"), b"CERTIFICATE")
    if certificate != _inline_pem(file, user, (*user_at, "client-key"), b"PRIVATE KEY"):
        raise file.error(user_at, "needs both client-certificate and client-key, or neither")
    if authority and cluster.get("insecure-skip-tls-verify"):
        raise file.error((*cluster_at, "insecure-skip-tls-verify"), "cannot be combined with a certificate authority")
    if user.get("username") and (user.get("token") or user.get("tokenFile")):
        raise file.error((*user_at, "username"), "cannot be combined with a token")
    if name := user.pop("tokenFile", ""):
        user["token"] = _read_referenced_file(file, name, (*user_at, "tokenFile")).decode(errors="replace").strip()
    if not re.fullmatch(r"[ -~]*", user.get("token", "")):
        raise file.error(user_at, "the token must be one line of ASCII characters")
    flat = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "webhook",
        "contexts": [{"name": "webhook", "context": {"cluster": "webhook", "user": "webhook"}}],
        "clusters": [{"name": "webhook", "cluster": cluster}],
        "users": [{"name": "webhook", "user": user}],
    }
    text = json.dumps(flat, indent=1, sort_keys=True)
    try:
        webhook_client(text)
    except ConfigError as error:
        raise file.error(at, f"its cluster or user cannot be used: {error}") from None
    return text


def webhook_client(kubeconfig: str) -> tuple[Transport, str]:
    """A client that has not connected yet, and the URL. kubeconfig: from `read_webhook`. Raises ConfigError."""
    document = json.loads(kubeconfig)
    cluster, user = document["clusters"][0]["cluster"], document["users"][0]["user"]
    url = urlsplit(cluster["server"])
    connection = Connection(
        (f"{url.scheme}://{url.netloc}",),
        ca=base64.b64decode(cluster.get("certificate-authority-data", "")),
        certificate=base64.b64decode(user.get("client-certificate-data", "")),
        key=base64.b64decode(user.get("client-key-data", "")),
        token=user.get("token", ""),
        basic=f"{user['username']}:{user.get('password', '')}" if user.get("username") else "",
        server_name=cluster.get("tls-server-name", ""),
        insecure=cluster.get("insecure-skip-tls-verify", False),
        proxy=cluster.get("proxy-url", ""),
    )
    return transport(connection, "knarr-audit"), cluster["server"]


def _find_entry(file: KubeFile, kind: str, name: str, named_at: FieldSteps) -> tuple[dict[str, Any], FieldSteps]:
    """The context, cluster or user with this name, and where it is."""
    for index, each in enumerate(file.value.get(f"{kind}s", ())):
        if each.get("name") == name:
            content = {key: value for key, value in each.get(kind, {}).items() if key != "extensions"}
            return content, (f"{kind}s", index, kind)
    raise file.error(named_at, f"{kind}s has no {json.dumps(name)}")


def _check_url(file: KubeFile, cluster: dict[str, Any], at: FieldSteps, schemes: tuple[str, ...]) -> None:
    if not (url := cluster.get(str(at[-1]))):
        return
    try:
        parts = urlsplit(url)
        valid = parts.scheme in schemes and parts.hostname and parts.port != 0 and re.fullmatch(r"[!-~]+", url)
    except ValueError:
        valid = False
    if not valid:
        raise file.error(at, f"must be a URL that begins with {':// or '.join(schemes)}://")
    if at[-1] == "server" and (parts.username or parts.query or parts.fragment):
        raise file.error(at, "may have a path, but no user, query or fragment")


def _inline_pem(file: KubeFile, section: dict[str, Any], at: FieldSteps, label: bytes) -> bool:
    """Replace a field that names a PEM file by the matching `-data` field, which holds the file's content.

    Returns whether either field was set.
    """
    field = str(at[-1])
    name, data = section.pop(field, ""), section.pop(f"{field}-data", "")
    if name and data:
        raise file.error(at, f"cannot be combined with {field}-data")
    if not name and not data:
        return False
    at = at if name else (*at[:-1], f"{field}-data")
    try:
        pem = _read_referenced_file(file, name, at) if name else base64.b64decode("".join(data.split()), validate=True)
    except binascii.Error, UnicodeError:
        raise file.error(at, "is not base64") from None
    if label + b"-----" not in pem:
        raise file.error(at, f"contains no {label.decode().lower()} in PEM format")
    section[f"{field}-data"] = base64.b64encode(pem).decode()
    return True


def _read_referenced_file(file: KubeFile, name: str, at: FieldSteps) -> bytes:
    try:
        return kube_file.read_small_file(os.path.join(os.path.dirname(file.path), name))
    except KubeFileError as error:
        raise file.error(at, str(error)) from None
