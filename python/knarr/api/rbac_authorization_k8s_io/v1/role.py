"""Role: permissions in one namespace."""

from knarr.api._shared.rbac import NAMESPACED_RULE, ROLE_COLUMNS
from knarr.declare import Kind
from knarr.declare.rules import apply, at, meta_create, meta_update

KIND = Kind(
    group="rbac.authorization.k8s.io",
    version="v1",
    kind="Role",
    types=(NAMESPACED_RULE,),
    create=(meta_create("pathSegment"), at("rules[*]", apply("PolicyRule.namespaced"))),
    update=(meta_update(), at("rules[*]", apply("PolicyRule.namespaced"))),
    create_on_update=True,
    columns=ROLE_COLUMNS,
)
