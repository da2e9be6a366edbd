"""How a Namespace records its tenant. `knarr tenant` writes this record, and the cluster enforces it."""

from typing import Final

#: The key of both an annotation and a label. The annotation has the tenant's options as JSON, including `users` and
#: `groups`. The label has the namespace's name. A tenant cannot forge them, because it cannot write its Namespace.
TENANT_OPTIONS: Final = "knarr.dev/tenant"
#: A Namespace with this label set to "true" gets no free PersistentVolume, and other namespaces' DNS searches skip its
#: Services. The scheduler, in `knarr-scheduler/src/volumes.rs`, reads the label too.
ISOLATED: Final = "knarr.dev/isolated"
#: A Namespace with this label set to "false" gets no new local volume.
LOCAL_VOLUMES: Final = "knarr.dev/local-volumes"

#: The NetworkPolicy with this name and podSelector lists the only pods that its namespace's pods may connect to.
#: Ordinary policies add up, so a tenant could widen one, and it would widen the tenant's own. Nodes therefore enforce
#: this policy separately, for all pods of the namespace. To any other enforcer, it is a policy that selects no pod.
REACH_POLICY: Final = "knarr-tenant"
REACH_SELECTOR: Final = {"matchLabels": {ISOLATED: "true"}}
