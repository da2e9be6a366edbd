"""Fills each Secret of type kubernetes.io/service-account-token with a token. An annotation names its ServiceAccount.
Deletes these Secrets when their ServiceAccount is deleted, and removes deleted Secrets from the ServiceAccount's list.

The token does not expire, but it is rejected once the Secret is deleted. The token is replaced if the id of its signing
key is in the setting `old_token_keys`. Source: kubernetes `pkg/controller/serviceaccount/tokens_controller.go`.
"""

import base64
import json
from datetime import datetime
from typing import Annotated, Final

from knarr.client.errors import ApiError, NotFound
from knarr.client.resources import SECRETS, SERVICE_ACCOUNTS
from knarr.controllers._plans import delete_object, patch_object
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Unanswered, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import ItsNamespace
from knarr.kits.crypto.pem import key_id_of_secret

TYPE: Final = "kubernetes.io/service-account-token"
_NAME_ANNOTATION: Final = "kubernetes.io/service-account.name"
_UID_ANNOTATION: Final = "kubernetes.io/service-account.uid"
_LIFETIME_SECONDS: Final = 1 << 32  # the maximum lifetime of a token: 136 years
_RETRY_SECONDS: Final = 5.0  # a refused token is requested again after this many seconds


class Secret(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    type: Annotated[str | None, "type"]
    account: Annotated[str | None, "metadata.annotations['kubernetes.io/service-account.name']"]
    account_uid: Annotated[str | None, "metadata.annotations['kubernetes.io/service-account.uid']"]
    token: Annotated[str | None, "data.token"]
    ca: Annotated[str | None, "data['ca.crt']"]
    data_namespace: Annotated[str | None, "data.namespace"]


class ServiceAccount(ObjectRow):
    secrets: Annotated[list[dict[str, str]] | None, "secrets"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Fill or delete the token Secrets in the Namespace with the key `/name`."""
    plan = Plan()
    namespace = split(key)[1]
    secrets = [each for each in views[Secret].with_field("type", TYPE) if each.namespace == namespace and each.account]
    questions: list[Question] = []
    for secret in (each for each in secrets if each.deleted is None):
        try:
            _sync_secret(views, plan, secret)
        except Unanswered as unanswered:
            questions += unanswered.questions
    views.ask(*dict.fromkeys(questions))  # Ask all at once, because each `ask` makes the reconcile run again.
    existing = {secret.name: secret.account for secret in secrets}
    gone = {name: owner for name, owner in views.memory.get(key, {}).items() if name not in existing}
    # Remember a deleted Secret until its ServiceAccount stops listing it, because that update may need a retry.
    listed = {
        name: owner for name, owner in gone.items() if _remove_secret_reference(views, plan, (namespace, owner), name)
    }
    if existing or listed:
        views.memory[key] = existing | listed
    else:
        views.memory.pop(key, None)
    return plan


def _remove_secret_reference(views: Views, plan: Plan, owner: tuple[str, str], secret: str) -> bool:
    """Remove a deleted Secret from its ServiceAccount's list. Returns whether it was listed."""
    account = views[ServiceAccount].get(*owner)
    listed = account.secrets if account is not None else None
    kept = [each for each in listed or () if each.get("name") != secret]
    if account is None or len(kept) == len(listed or ()):
        return False
    body = {"secrets": kept or None}
    plan.writes.append(patch_object(SERVICE_ACCOUNTS, account, body, revision=account.revision, missing_ok=True))
    return True


def _sync_secret(views: Views, plan: Plan, secret: Secret) -> None:
    account = views[ServiceAccount].get(secret.namespace, secret.account or "")
    uid = account.uid if account is not None else ""
    # Ask the server before deleting the Secret, because the view may not have a new ServiceAccount yet.
    if not uid or (secret.account_uid and secret.account_uid != uid):
        (found,) = views.ask(Question(SERVICE_ACCOUNTS.path(secret.namespace, secret.account or "")))
        if isinstance(found, ApiError) and not isinstance(found, NotFound):
            plan.requeue_after = _RETRY_SECONDS
            return
        uid = "" if isinstance(found, ApiError) else found["metadata"]["uid"]
    if not uid or (secret.account_uid and secret.account_uid != uid):
        plan.writes.append(delete_object(SECRETS, secret, revision=secret.revision))
        return
    ca = views.settings.get("root_ca")
    data = {} if secret.data_namespace else {"namespace": _base64(secret.namespace)}
    if ca and secret.ca != _base64(ca):
        data["ca.crt"] = _base64(ca)
    if not secret.token or key_id_of_secret(secret.token) in views.settings.get("old_token_keys", ()):
        (answer,) = views.ask(_token_request(secret))
        if isinstance(answer, ApiError):
            plan.requeue_after = _RETRY_SECONDS
            return
        data["token"] = _base64(answer["status"]["token"])
    if data:
        body = {"metadata": {"annotations": {_NAME_ANNOTATION: secret.account, _UID_ANNOTATION: uid}}, "data": data}
        plan.writes.append(patch_object(SECRETS, secret, body, revision=secret.revision, missing_ok=True))


def _token_request(secret: Secret) -> Question:
    """Build the request for a token that is valid as long as the Secret exists."""
    bound = {"apiVersion": "v1", "kind": "Secret", "name": secret.name, "uid": secret.uid}
    spec = {"expirationSeconds": _LIFETIME_SECONDS, "boundObjectRef": bound}
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}
    return Question(SERVICE_ACCOUNTS.path(secret.namespace, secret.account or "", "token"), json.dumps(body))


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


CONTROLLER = Controller(
    name="serviceaccount-token",
    account="serviceaccount-token-controller",
    watches=(
        Watch(SECRETS, Secret, (ItsNamespace(),), indexes=("type",)),
        Watch(SERVICE_ACCOUNTS, ServiceAccount, (ItsNamespace(),)),
    ),
    writes=(Writes(SECRETS, ("delete", "patch")), Writes(SERVICE_ACCOUNTS, ("patch",), fields=("secrets",))),
    reconcile=reconcile,
    extra_rules=(
        {"apiGroups": [""], "resources": ["serviceaccounts"], "verbs": ["get"]},
        {"apiGroups": [""], "resources": ["serviceaccounts/token"], "verbs": ["create"]},
    ),
)
