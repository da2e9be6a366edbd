"""The objects of the optional components `local-path` and `metrics`. They exist only while the component is enabled."""

import json
from typing import Final

from knarr.apiserver.bootstrap import policy
from knarr.apiserver.local import Local
from knarr.kits.objects import Object

DEFAULT_CLASS: Final = "storageclass.kubernetes.io/is-default-class"
SAVED_CLASS: Final = "knarr.dev/disabled-storage-class"
"""An annotation of kube-system with the removed class. Its reclaim policy may be the user's, and must come back."""
METRICS_ROLE: Final = "knarr:metrics-reader"
_METRICS_SERVER_ROLE: Final = "system:aggregated-metrics-reader"
_SYSTEM: Final = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system"}}


def storage_class() -> Object:
    """The default class, whose volumes are directories on nodes."""
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local-path", "annotations": {DEFAULT_CLASS: "true"}},
        "provisioner": "knarr.dev/local-path",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": True,
    }


def ensure_storage_class(local: Local) -> None:
    """Create the class `local-path` if no StorageClass exists. Also restore the class if it was removed when the
    component was disabled."""
    classes, saved = local.list("storage.k8s.io", "v1", "storageclasses"), _saved_class(local)
    wanted = saved or storage_class()
    found = local.get(wanted)
    if found is None and (saved or not classes):
        if any(each["metadata"].get("annotations", {}).get(DEFAULT_CLASS) == "true" for each in classes):
            # Do not mark this class as the default: being the newest, it would override the existing default.
            wanted["metadata"].get("annotations", {}).pop(DEFAULT_CLASS, None)
        found = local.create(wanted)
    if saved and found and found["provisioner"] == wanted["provisioner"]:
        _save_class(local, None)


def remove_storage_class(local: Local) -> None:
    """Delete the class `local-path`, to free its name for Rancher's provisioner. Existing volumes work without
    their class."""
    default = storage_class()
    found = local.get(default)
    if found is not None and found["provisioner"] == default["provisioner"]:
        kept = {key: value for key, value in found["metadata"].items() if key in ("name", "labels", "annotations")}
        _save_class(local, found | {"metadata": kept})
        _delete(local, found)
    elif _saved_class(local) is None:
        _save_class(local, default)


def _saved_class(local: Local) -> Object | None:
    text = (local.get(_SYSTEM) or {"metadata": {}})["metadata"].get("annotations", {}).get(SAVED_CLASS)
    try:
        return storage_class() | json.loads(text) if text else None
    except ValueError, TypeError:
        return storage_class()


def _save_class(local: Local, saved: Object | None) -> None:
    body = {"metadata": {"annotations": {SAVED_CLASS: saved and json.dumps(saved)}}}
    local.request("patch", *local.of(_SYSTEM), "kube-system", body=body, content_type="application/merge-patch+json")


def remove_metrics_role(local: Local) -> None:
    if (found := local.get(policy.parse_role([METRICS_ROLE]))) is not None:
        _delete(local, found)


def free_metrics_server_role(local: Local) -> None:
    """Delete the metrics-server role that earlier releases created, unless somebody has changed or bound the role."""
    found = local.get(policy.parse_role([_METRICS_SERVER_ROLE]))
    if found is None:
        return
    own = next(each for each in policy.objects() if each["metadata"]["name"] == METRICS_ROLE)
    has_same_metadata = all(found["metadata"].get(key) == own["metadata"][key] for key in ("labels", "annotations"))
    if has_same_metadata and found.get("rules") == own["rules"]:
        lists = (local.list(policy.GROUP, "v1", plural) for plural in ("clusterrolebindings", "rolebindings"))
        if all(each["roleRef"]["name"] != _METRICS_SERVER_ROLE for bindings in lists for each in bindings):
            _delete(local, found)


def _delete(local: Local, found: Object) -> None:
    unchanged = {key: found["metadata"][key] for key in ("uid", "resourceVersion")}
    local.request("delete", *local.of(found), found["metadata"]["name"], body={"preconditions": unchanged})
