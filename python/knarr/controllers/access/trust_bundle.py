"""Publishes the API server's CAs as the only ClusterTrustBundle of the signer `kubernetes.io/kube-apiserver-serving`.

The bundle's name ends with a hash of its content, so pods select it by its signer. Without the setting `root_ca` the
controller writes nothing. Source: kubernetes `pkg/controller/certificates/clustertrustbundlepublisher`.
"""

import hashlib
from datetime import datetime
from typing import Annotated, Final

from knarr.client.resources import CLUSTER_TRUST_BUNDLES
from knarr.controllers.access._certificates import API_SERVING, SIGNERS_RULE
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself

_SIGNER_PATH: Final = "spec.signerName"


class Bundle(ObjectRow):
    signer: Annotated[str | None, "spec.signerName"]
    content: Annotated[str | None, "spec.trustBundle"]
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """For any key, write the current bundle first and delete the others afterwards, so that pods always find one."""
    plan = Plan()
    ca = views.settings.get("root_ca")
    if not ca:
        return plan
    name = f"{API_SERVING.replace('/', ':')}:{hashlib.sha256(ca.encode()).hexdigest()[:24]}"
    wanted = {"metadata": {"name": name}, "spec": {"signerName": API_SERVING, "trustBundle": ca}}
    found = views[Bundle].get("", name)
    if found is None:
        body = {"apiVersion": CLUSTER_TRUST_BUNDLES.api_version, "kind": CLUSTER_TRUST_BUNDLES.kind, **wanted}
        plan.writes.append(Write("create", CLUSTER_TRUST_BUNDLES, body=body, exists_ok=True))
    elif found.content != ca:
        plan.writes.append(Write("patch", CLUSTER_TRUST_BUNDLES, "", name, wanted, uid=found.uid))
    plan.writes += [
        Write("delete", CLUSTER_TRUST_BUNDLES, "", other.name, uid=other.uid, group=1, missing_ok=True)
        for other in views[Bundle].with_field(_SIGNER_PATH, API_SERVING)
        if other.name != name and not other.deleted
    ]
    return plan


CONTROLLER = Controller(
    name="kube-apiserver-serving-clustertrustbundle-publisher",
    account="kube-apiserver-serving-clustertrustbundle-publisher",
    watches=(Watch(CLUSTER_TRUST_BUNDLES, Bundle, (Itself(),), indexes=(_SIGNER_PATH,), deferred=True),),
    writes=(Writes(CLUSTER_TRUST_BUNDLES, ("create", "patch", "delete")),),
    reconcile=reconcile,
    workers=1,
    initial=("/",),
    extra_rules=(SIGNERS_RULE | {"resourceNames": [API_SERVING], "verbs": ["attest"]},),
)
