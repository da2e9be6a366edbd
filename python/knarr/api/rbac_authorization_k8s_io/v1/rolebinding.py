"""RoleBinding: grants a role to users, in its namespace."""

from knarr.api._shared.rbac import binding_kind

KIND = binding_kind(
    "RoleBinding",
    "roleRef can reference a Role in the current namespace or a ClusterRole in the global "
    "namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
    namespaced=True,
)
