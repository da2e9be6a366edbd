"""The ServiceAccount and the roles of an operator."""

from collections import defaultdict
from collections.abc import Sequence

from knarr.client.protocol import Object
from knarr.client.resources import LEASES
from knarr.controllers.runtime.declare import Controller, Writes
from knarr.controllers.runtime.lease import LEASE_NAMESPACE
from knarr.controllers.runtime.rbac import EVENTS_RULE, resource_rules, role_and_binding
from knarr.controllers.runtime.wakes import Itself
from knarr.operators.arguments import DNS_NAME, check_name
from knarr.operators.declarations import PERMISSIONS, check_operator


def roles(
    *controllers: Controller, namespace: str = "", watch_namespace: str = "", lease: str | None = None
) -> list[Object]:
    """The RBAC objects for a pod that runs these controllers, ready for `client.apply`.

    The list has the ServiceAccount first, then each role and its binding. The roles allow what the controllers declare,
    plus Events and the Lease. The ServiceAccount is the first controller's. It is in `namespace`, which defaults to
    `watch_namespace`, or else to `default`.

    Pass the same `watch_namespace` and `lease` as to `run`. With `watch_namespace`, only cluster-scoped kinds get a
    ClusterRole. If `lease` is a name, a Role allows only that Lease. `lease=""` allows no Lease. By default, the
    operator's role allows the Leases that are named after a controller or a controller's account.
    """
    check_operator(controllers, watch_namespace)
    account, namespace = controllers[0].account, namespace or watch_namespace or "default"
    check_name("Controller.account", account, DNS_NAME)
    check_name("namespace", namespace)
    rules = _declared_rules(controllers, watch_namespace)
    if lease is None:
        rules[watch_namespace].append(_lease_rule({name for each in controllers for name in (each.name, each.account)}))
    elif lease != "":
        check_name("lease", lease, DNS_NAME)
        rules[watch_namespace or LEASE_NAMESPACE].append(_lease_rule({lease}))
    identity = {"name": account, "namespace": namespace}
    made: list[Object] = [{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": identity}]
    for scope, listed in rules.items():
        # A role outside the watched scope gets a namespace as its suffix. The operator may also be installed for other
        # namespaces, and each installation needs its own role.
        name = account if scope == watch_namespace else f"{account}:{watch_namespace or namespace}"
        # Copy the lists, so that a caller who changes the result does not change the declarations.
        copies = [{field: list(values) for field, values in rule.items()} for rule in listed]
        unique = [rule for at, rule in enumerate(copies) if rule not in copies[:at]]
        metadata = {"name": name, "namespace": scope} if scope else {"name": name}
        made += role_and_binding(metadata, unique, {"kind": "ServiceAccount", **identity})
    return made


def _declared_rules(controllers: Sequence[Controller], watch_namespace: str) -> dict[str, list[Object]]:
    """The PolicyRules by their namespace; "" is the whole cluster."""
    watches = [watch for each in controllers for watch in each.watches]
    uses = [Writes(watch.resource, ("get", "list", "watch")) for watch in watches]
    for writes in (writes for each in controllers for writes in each.writes if writes.verbs):
        verbs = {needed for verb in writes.verbs for needed in PERMISSIONS.get(verb, (verb,))}
        uses.append(Writes(writes.resource, tuple(sorted(verbs)), writes.subresource))
    by_scope: dict[str, list[Writes]] = {watch_namespace: []}
    for use in dict.fromkeys(uses):
        by_scope.setdefault(watch_namespace if use.resource.namespaced else "", []).append(use)
    rules = defaultdict(list, {scope: resource_rules(each) for scope, each in by_scope.items()})
    for rule in (rule for each in controllers for rule in each.extra_rules):
        rules["" if "nonResourceURLs" in rule else watch_namespace].append(rule)
    rules[watch_namespace].append(EVENTS_RULE)
    keyed = [watch.resource for watch in watches if any(isinstance(wakes, Itself) for wakes in watch.wakes)]
    if watch_namespace and not all(resource.namespaced for resource in keyed):
        rules["default"].append(EVENTS_RULE)  # The Events of cluster-scoped objects go to `default`.
    return rules


def _lease_rule(names: set[str]) -> Object:
    return {
        "apiGroups": [LEASES.group],
        "resources": [LEASES.plural],
        "resourceNames": sorted(names - {""}),
        "verbs": ["create", "get", "update"],
    }
