"""Sets the role label and the `--control-plane-only` taint on a master's Node. On etcd, also records the master's port.

The master's server does this, because NodeRestriction lets no node choose its role or change its taints.
"""

import logging
from typing import Any

from knarr.apiserver.local import ANY_REVISION, Local
from knarr.apiserver.membership import PORT_ANNOTATION
from knarr.cluster.config import Config
from knarr.errors import StatusError
from knarr.settings.registration import CONTROL_PLANE

TAINT = {"key": CONTROL_PLANE, "effect": "NoSchedule"}
# This annotation marks a taint that comes from the setting, not from an administrator.
TAINT_ANNOTATION = "knarr.dev/control-plane-only"
log = logging.getLogger(__name__)


def reconcile(local: Local, config: Config) -> bool:
    """Update this master's Node. Returns False if another attempt may soon succeed."""
    address = ("", "v1", "nodes", "", config.node_name)
    try:
        node = local.request("get", *address, query=ANY_REVISION)
        if patch := master_node_patch(node, config.control_plane_only):
            local.request("patch", *address, body=patch, content_type="application/merge-patch+json")
        if config.store and node["metadata"].get("annotations", {}).get(PORT_ANNOTATION) != str(config.port):
            patch = {"metadata": {"annotations": {PORT_ANNOTATION: str(config.port)}}}
            local.request("patch", *address, body=patch, content_type="application/merge-patch+json")
    except StatusError as error:
        if error.code in (404, 409, 503):
            return False
        log.warning("could not label the master's Node", extra={"error": str(error)})
    return True


def master_node_patch(node: dict[str, Any], control_plane_only: bool) -> dict[str, Any] | None:
    """The merge patch that a master's Node needs, if any."""
    metadata, taints = node["metadata"], node.get("spec", {}).get("taints") or []
    others = [each for each in taints if not TAINT.items() <= each.items()]
    annotated = TAINT_ANNOTATION in metadata.get("annotations", {})
    changes: dict[str, Any] = {} if CONTROL_PLANE in metadata.get("labels", {}) else {"labels": {CONTROL_PLANE: ""}}
    lacks_taint = control_plane_only and others == taints
    if annotated == control_plane_only and not lacks_taint:
        return {"metadata": changes} if changes else None
    changes["annotations"] = {TAINT_ANNOTATION: "true" if control_plane_only else None}
    changes["resourceVersion"] = metadata["resourceVersion"]  # the patch replaces the whole list of taints
    return {"metadata": changes, "spec": {"taints": [*others, TAINT] if control_plane_only else others}}
