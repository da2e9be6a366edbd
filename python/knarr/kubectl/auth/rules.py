"""The rules of roles and the subjects of bindings, as kubectl's flags describe them."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from knarr.client.discovery import find_by_name
from knarr.kubectl.errors import CommandError, UnprefixedError
from knarr.kubectl.flags import Flag, Flags
from knarr.kubectl.session import Object, Session

GROUP: Final = "rbac.authorization.k8s.io"

ROLE: Final = (
    Flag("verb", "What the role allows: get, list, watch, create, update, patch, delete.", (), commas=True),
    Flag("resource", "On what: pods, deployments.apps, pods/log.", (), commas=True),
    Flag("resource-name", "Only on objects with this name; may be repeated.", ()),
)
SUBJECTS: Final = (
    Flag("user", "A user; may be repeated.", ()),
    Flag("group", "A group; may be repeated.", ()),
    Flag("serviceaccount", "A service account, as NAMESPACE:NAME; may be repeated.", ()),
)

VERBS: Final = (
    *("*", "get", "delete", "list", "create", "update", "patch", "watch", "proxy", "deletecollection"),
    *("use", "bind", "escalate", "impersonate"),
)
URL_VERBS: Final = ("*", "get", "post", "put", "delete", "patch", "head", "options")
_ROLES: Final = (("roles", GROUP), ("clusterroles", GROUP))
#: Verbs that apply only to certain resources, given as (resource, group).
_RESTRICTED_VERBS: Final = {
    "use": (("podsecuritypolicies", "policy"), ("podsecuritypolicies", "extensions")),
    "bind": _ROLES,
    "escalate": _ROLES,
    "impersonate": (("users", ""), ("serviceaccounts", ""), ("groups", ""), ("userextras", "authentication.k8s.io")),
}


class RuleResource(NamedTuple):
    """A resource that an RBAC rule applies to."""

    resource: str
    group: str
    subresource: str
    known: bool  # whether the server serves this resource


def verbs_from_flags(flags: Flags) -> list[str]:
    return ["*"] if "*" in flags.verb else list(dict.fromkeys(flags.verb))


def targets_from_flags(session: Session, flags: Flags) -> list[RuleResource]:
    """The resources of --resource, resolved to the server's plural names and groups."""
    found: list[RuleResource] = []
    for word in flags.resource:
        if word == "*":
            return [RuleResource("*", "", "", known=False)]
        name, _, subresource = word.partition("/")
        served = find_by_name(session.served, name) if not name.startswith("*") else None
        resource, _, group = name.partition(".")
        if served is not None:
            resource, group = served.resource.plural, served.resource.group
        found.append(RuleResource(resource, group, subresource, served is not None))
    return found


def validate_verbs(session: Session, allowed: Sequence[str], wanted: Iterable[RuleResource]) -> None:
    """Raises CommandError for verbs and resources that do not go together."""
    for verb in allowed:
        if verb not in VERBS:
            session.warn(f"Warning: '{verb}' is not a standard resource verb")
    for target in wanted:
        if not target.resource:
            raise CommandError("resource must be specified if apiGroup/subresource specified")
        if target.resource == "*":
            return
        special = [verb for verb in allowed if verb in _RESTRICTED_VERBS]
        for verb in special:
            if (target.resource, target.group) not in _RESTRICTED_VERBS[verb]:
                raise CommandError(f"can not perform '{verb}' on '{target.resource}' in group '{target.group}'")
        if not target.known and not special:
            where = f' in group "{target.group}"' if target.group else ""
            raise UnprefixedError(f'the server doesn\'t have a resource type "{target.resource}"{where}')


def build_policy_rules(allowed: Sequence[str], wanted: Iterable[RuleResource], names: Sequence[str]) -> list[Object]:
    """Build one RBAC rule for each API group of the targets."""
    groups: dict[str, list[str]] = {}
    for target in wanted:
        resource = f"{target.resource}/{target.subresource}" if target.subresource else target.resource
        groups.setdefault(target.group, []).append(resource)
    only = {"resourceNames": list(dict.fromkeys(names))} if names else {}
    return [
        {"verbs": list(allowed), "apiGroups": [group], "resources": list(dict.fromkeys(groups[group]))} | only
        for group in sorted(groups)
    ]


def subjects_from_flags(flags: Flags) -> list[Object]:
    """Build RBAC subjects from --user, --group and --serviceaccount. Raises CommandError."""
    found: list[Object] = [{"kind": "User", "apiGroup": GROUP, "name": name} for name in flags.user]
    found += [{"kind": "Group", "apiGroup": GROUP, "name": name} for name in flags.group]
    for account in flags.serviceaccount:
        namespace, _, name = account.partition(":")
        if not namespace or not name or ":" in name:
            raise CommandError("serviceaccount must be <namespace>:<name>")
        found.append({"kind": "ServiceAccount", "name": name, "namespace": namespace})
    return found
