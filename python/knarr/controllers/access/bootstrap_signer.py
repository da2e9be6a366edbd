"""Signs the public ConfigMap `kube-public/cluster-info` with each bootstrap token that has `usage-bootstrap-signing`.

A host that joins with kubeadm reads the ConfigMap before trusting the server, and checks the signature with its token.
With the settings `root_ca` and `server_url`, the ConfigMap is created for the first such token, and its kubeconfig is
kept current. Source: kubernetes `pkg/controller/bootstrap/bootstrapsigner.go`.
"""

import base64
import hmac
from datetime import datetime
from typing import Annotated, Final, NamedTuple

from knarr.client.errors import ApiError, NotFound
from knarr.client.resources import CONFIG_MAPS, SECRETS
from knarr.codec import json_dumps, yaml_dump
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import ItsNamespace
from knarr.kits.text.timestamps import parse_time

_NAMESPACE: Final = "kube-public"
_NAME: Final = "cluster-info"
_TOKEN_TYPE: Final = "bootstrap.kubernetes.io/token"
_SIGNATURE_PREFIX: Final = "jws-kubeconfig-"
_MANAGED_ANNOTATION: Final = "knarr.dev/managed"
"""Marks a ConfigMap that this controller created. Without this annotation, its kubeconfig is never rewritten."""
_RETRY_SECONDS: Final = 5.0


class Secret(ObjectRow):
    type: Annotated[str | None, "type"]
    id: Annotated[str | None, "data['token-id']"]
    secret: Annotated[str | None, "data['token-secret']"]
    signs: Annotated[str | None, "data['usage-bootstrap-signing']"]
    expiration: Annotated[str | None, "data.expiration"]


class ConfigMap(ObjectRow):
    """A ConfigMap without its signatures.

    The signatures' keys vary, so including them would make the view store the whole data of every ConfigMap.
    """

    kubeconfig: Annotated[str | None, "data.kubeconfig"]


class Token(NamedTuple):
    id: str
    secret: str
    seconds_left: float | None


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Update the signatures in cluster-info. The key is the `/name` of a Namespace."""
    if key not in ("/kube-system", f"/{_NAMESPACE}"):
        return Plan()
    tokens = [
        token for row in views[Secret].with_field("type", _TOKEN_TYPE) if (token := _parse_signing_token(row, now))
    ]
    plan = Plan(requeue_after=min((token.seconds_left for token in tokens if token.seconds_left), default=None))
    if not tokens and views[ConfigMap].get(_NAMESPACE, _NAME) is None:
        return plan
    (found,) = views.ask(Question(CONFIG_MAPS.path(_NAMESPACE, _NAME)))
    if isinstance(found, ApiError) and not isinstance(found, NotFound):
        return Plan(requeue_after=_RETRY_SECONDS, report=[f"{_NAME} cannot be read: {found}"])
    current = {} if isinstance(found, ApiError) else found.get("data") or {}
    is_managed = isinstance(found, ApiError) or _MANAGED_ANNOTATION in (found["metadata"].get("annotations") or {})
    kubeconfig = (_public_kubeconfig(views) if is_managed else "") or current.get("kubeconfig")
    if not kubeconfig:
        return plan
    data = {name: value for name, value in current.items() if not name.startswith(_SIGNATURE_PREFIX)}
    data |= {"kubeconfig": kubeconfig} | {
        _SIGNATURE_PREFIX + token.id: _detached_signature(kubeconfig, token) for token in tokens
    }
    if isinstance(found, ApiError):
        metadata = {"name": _NAME, "annotations": {_MANAGED_ANNOTATION: "true"}}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
        plan.writes += [Write("create", CONFIG_MAPS, _NAMESPACE, body=body)] if tokens else []
    elif data != current:
        plan.writes.append(Write("update", CONFIG_MAPS, _NAMESPACE, _NAME, {**found, "data": data}))
    return plan


def _parse_signing_token(row: Secret, now: datetime) -> Token | None:
    """Parse a Secret as a bootstrap token; None if it is invalid or may not sign."""
    try:
        id, secret, signs, expiration = (
            base64.b64decode(value or "").decode() for value in (row.id, row.secret, row.signs, row.expiration)
        )
        seconds_left = (parse_time(expiration) - now).total_seconds() if expiration else None
    except ValueError, TypeError:  # TypeError: a time without a zone
        return None
    has_valid_name = (
        (row.namespace, row.name) == ("kube-system", f"bootstrap-token-{id}") and len(id) == 6 and id.isalnum()
    )
    is_expired = seconds_left is not None and seconds_left <= 0
    return Token(id, secret, seconds_left) if has_valid_name and secret and signs == "true" and not is_expired else None


def _public_kubeconfig(views: Views) -> str:
    """A kubeconfig with the server and its CA but no credentials, or "" if those settings are missing."""
    ca, server = views.settings.get("root_ca"), views.settings.get("server_url")
    if not ca or not server:
        return ""
    cluster = {"certificate-authority-data": base64.b64encode(ca.encode()).decode(), "server": server}
    return yaml_dump({"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]})


def _detached_signature(content: str, token: Token) -> str:
    """A JWS without its content (RFC 7515, appendix F). kubeadm compares the text, including the header."""
    header = _base64url(json_dumps({"alg": "HS256", "kid": token.id}))
    signed = f"{header}.{_base64url(content.encode())}".encode()
    return f"{header}..{_base64url(hmac.digest(token.secret.encode(), signed, 'sha256'))}"


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


CONTROLLER = Controller(
    name="bootstrap-signer",
    account="bootstrap-signer",
    watches=(
        Watch(SECRETS, Secret, (ItsNamespace(),), indexes=("type",)),
        Watch(CONFIG_MAPS, ConfigMap, (ItsNamespace(),)),
    ),
    writes=(Writes(CONFIG_MAPS, ("create", "update")),),
    reconcile=reconcile,
    workers=1,
)
