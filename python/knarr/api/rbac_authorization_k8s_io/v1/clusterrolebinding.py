"""ClusterRoleBinding: grants a ClusterRole to users, for the whole cluster."""

from knarr.api._shared.rbac import binding_kind

KIND = binding_kind(
    "ClusterRoleBinding",
    "roleRef can only reference a ClusterRole in the global namespace. If the RoleRef cannot "
    "be resolved, the Authorizer must return an error.",
    namespaced=False,
)
