"""ClusterRole: permissions for the whole cluster."""

from knarr.api._shared.rbac import CLUSTER_RULE, ROLE_COLUMNS
from knarr.api._shared.shorthands import if_present
from knarr.declare import Kind
from knarr.declare.rules import apply, at, label_selector, meta_create, meta_update, required

_AGGREGATION = if_present(
    "aggregationRule",
    at(
        "clusterRoleSelectors",
        required("at least one clusterRoleSelector required if aggregationRule is non-nil"),
        at("[*]", label_selector()),
    ),
)

KIND = Kind(
    group="rbac.authorization.k8s.io",
    version="v1",
    kind="ClusterRole",
    types=(CLUSTER_RULE,),
    create=(meta_create("pathSegment", namespaced=False), at("rules[*]", apply("PolicyRule.cluster")), _AGGREGATION),
    update=(meta_update(), at("rules[*]", apply("PolicyRule.cluster")), _AGGREGATION),
    create_on_update=True,
    columns=ROLE_COLUMNS,
)
