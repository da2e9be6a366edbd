"""The rules of roles, and the subjects of bindings."""

from knarr.api._shared.shorthands import fail_at
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.rules import (
    all_of,
    any_of,
    apply,
    at,
    fail,
    first,
    is_set,
    is_unset,
    is_value,
    meta_create,
    meta_update,
    native,
    one_of,
    required,
    text,
    when,
)

GROUP = "rbac.authorization.k8s.io"
ROLE_COLUMNS = (NAME, Column("Created At", AGE.description, path="metadata.creationTimestamp", type="date"))


def _policy_rule(name: str, *, namespaced: bool) -> TypeRules:
    on_urls = [
        when(
            any_of(is_set("$.apiGroups"), is_set("$.resources"), is_set("$.resourceNames")),
            fail("invalid", "rules cannot apply to both regular resources and non-resource URLs"),
        )
    ]
    if namespaced:
        on_urls.insert(0, fail("invalid", "namespaced rules cannot apply to non-resource URLs"))
    return TypeRules(
        name,
        rules=(
            when(
                is_set("nonResourceURLs"),
                at("nonResourceURLs", *on_urls),
                otherwise=[
                    at("apiGroups", required("resource rules must supply at least one api group")),
                    at("resources", required("resource rules must supply at least one resource")),
                ],
            ),
            at("verbs", required()),
        ),
    )


NAMESPACED_RULE = _policy_rule("PolicyRule.namespaced", namespaced=True)
CLUSTER_RULE = _policy_rule("PolicyRule.cluster", namespaced=False)

SUBJECT = TypeRules(
    "Subject",
    type="io.k8s.api.rbac.v1.Subject",
    defaults=(set_to("apiGroup", GROUP, when=is_value("kind", "User", "Group"), zero=True),),
    rules=(
        at("name", required()),
        when(
            is_value("kind", "ServiceAccount"),
            at("name", text("dns1123Subdomain")),
            at("apiGroup", one_of("")),
            otherwise=[
                when(
                    is_value("kind", "User", "Group"),
                    at("apiGroup", one_of(GROUP)),
                    otherwise=[at("kind", one_of("ServiceAccount", "User", "Group"))],
                )
            ],
        ),
    ),
)


def binding_kind(kind: str, role_description: str, *, namespaced: bool) -> Kind:
    """Declare the kind RoleBinding or ClusterRoleBinding."""
    role_kinds = ("Role", "ClusterRole") if namespaced else ("ClusterRole",)
    subject = [apply("Subject")]
    if not namespaced:
        missing = all_of(is_value("kind", "ServiceAccount"), is_unset("namespace"))
        subject.append(when(missing, fail_at("namespace", "required")))
    rules = (
        at("roleRef.apiGroup", one_of(GROUP)),
        at("roleRef.kind", one_of(*role_kinds)),
        at("roleRef.name", first(required(), text("pathSegment"))),
        at("subjects[*]", *subject),
    )
    where = f"in the {kind[0].lower()}{kind[1:]}"
    return Kind(
        group=GROUP,
        version="v1",
        kind=kind,
        defaults=(set_to("roleRef.apiGroup", GROUP, zero=True),),
        types=(SUBJECT,),
        create=(meta_create("pathSegment", namespaced=namespaced), *rules),
        update=(meta_update(), *rules, at("roleRef", native("roleRef"))),
        create_on_update=True,
        columns=(
            NAME,
            Column("Role", role_description, cell="role.ref"),
            AGE,
            Column("Users", f"Users {where}", cell="rolebinding.users", priority=1),
            Column("Groups", f"Groups {where}", cell="rolebinding.groups", priority=1),
            Column("ServiceAccounts", f"ServiceAccounts {where}", cell="rolebinding.serviceAccounts", priority=1),
        ),
    )
