"""The cards of an object's summary: its row of `knarr get -o wide`, then the details that matter for its kind.

If this module has no function for a kind, the summary shows all of the object's fields.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from knarr.client.protocol import Object, Resource
from knarr.client.workload_resources import workload_resources
from knarr.dashboard.cards import facts, flatten, grid, link, reference, value
from knarr.dashboard.health import cell_tones
from knarr.dashboard.node_summary import resources_card
from knarr.dashboard.pod_summary import pod_cards
from knarr.diagnosis.failures import describe_or_raise
from knarr.kits.objects import at

Cards = Iterator[Object]


def summary_cards(resource: Resource, item: Object, row: Mapping[str, str], related: Object) -> list[Object]:
    """Build the cards of an object's summary.

    row: the object's cells, by column.
    related: the metrics of a pod, the metrics and requests of a node, or a Service's EndpointSlices.
    """
    tones = cell_tones(row)
    details: Object = {
        column: value(text, column=column, tone=tones.get(column, ""))
        for column, text in row.items()
        if column not in ("Name", "Age", "Created At") and text not in ("", "<none>", "<unset>")
    }
    # Use the Event's own fields, because table cells may be truncated and lack the object's API group.
    if resource.group_resource in ("events", "events.events.k8s.io"):
        details["Object"] = reference(item.get("involvedObject") or item.get("regarding"))
        details["Message"] = item.get("message") or item.get("note")
    describe = _CARDS.get(resource.group_resource, _all_fields)
    cards = [facts("Details", details.items())]
    try:
        for card in describe(item, related) if describe else ():
            cards.append(card)
    except BaseException as error:  # noqa: BLE001 - the rest of the page still works
        problem = value(describe_or_raise(error), tone="bad")
        cards.append(facts("The rest of the summary cannot be shown", [("Error", problem)]))
    return [each for each in cards if each["rows"]]


def _without(fields: Object, *names: str) -> Object:
    return {key: each for key, each in fields.items() if key not in names}


def _all_fields(item: Object, _: Object) -> Cards:
    parts = [name for name in ("spec", "status") if isinstance(item.get(name), dict)]
    yield facts("Fields", flatten(_without(item, "apiVersion", "kind", "metadata", *parts)))
    for name in parts:
        yield facts(name.title(), flatten(_without(item[name], "conditions") if name == "status" else item[name]))


def _workload(item: Object, _: Object) -> Cards:
    spec = item["spec"]
    yield from pod_cards(spec.get("template") or at(spec, "jobTemplate", "spec", "template") or {}, {})
    yield facts("Spec", flatten(_without(spec, "template", "jobTemplate", "selector")))


def _node(item: Object, related: Object) -> Cards:
    status, spec = item.get("status") or {}, item.get("spec") or {}
    yield resources_card(item, related)
    addresses = [(each["type"], each["address"]) for each in status.get("addresses") or []]
    yield facts("Addresses", [*addresses, ("Pod ranges", spec.get("podCIDRs"))])
    yield _records("Taints", spec.get("taints"), {"Key": "key", "Value": "value", "Effect": "effect"})


def _records(title: str, records: list[Object] | None, fields: Mapping[str, str]) -> Object:
    return grid(title, list(fields), ([each.get(field) for field in fields.values()] for each in records or []))


def _service(item: Object, slices: Object) -> Cards:
    fields = {"Name": "name", "Port": "port", "Protocol": "protocol", "Target": "targetPort", "Node port": "nodePort"}
    yield _records("Ports", at(item, "spec", "ports"), fields)
    endpoints = [each for part in slices.get("items") or [] for each in part.get("endpoints") or []]
    yield from _endpoints({"endpoints": endpoints}, {})


def _endpoints(item: Object, _: Object) -> Cards:
    def row(endpoint: Object) -> tuple[object, ...]:
        ready = at(endpoint, "conditions", "ready") is not False
        state = value("Ready", tone="good") if ready else value("Not ready", tone="bad")
        return (
            endpoint.get("addresses"),
            state,
            reference(endpoint.get("targetRef")),
            link("Node", endpoint.get("nodeName")),
        )

    yield grid("Endpoints", ("Address", "State", "Target", "Node"), map(row, item.get("endpoints") or []))


def _ingress(item: Object, _: Object) -> Cards:
    def backend(target: Object) -> tuple[object, object]:
        port = at(target, "service", "port") or {}
        return reference(target.get("service") or target.get("resource"), "Service"), port.get("name") or port.get(
            "number"
        )

    spec = item.get("spec") or {}
    rules = [
        (rule.get("host") or "*", path.get("path") or "/", *backend(path["backend"]))
        for rule in spec.get("rules") or []
        for path in at(rule, "http", "paths") or []
    ]
    if spec.get("defaultBackend"):
        rules.append(("*", "(default)", *backend(spec["defaultBackend"])))
    yield grid("Rules", ("Host", "Path", "Backend", "Port"), rules)
    tls = [(each.get("hosts") or "*", link("Secret", each.get("secretName"))) for each in spec.get("tls") or []]
    yield grid("TLS", ("Hosts", "Secret"), tls)


def _config_map(item: Object, _: Object) -> Cards:
    data: Object = {key: value(text, code=True) for key, text in (item.get("data") or {}).items()}
    for key, encoded in (item.get("binaryData") or {}).items():
        data[key] = f"{len((encoded or '').rstrip('=')) * 3 // 4} bytes of binary data"
    yield facts("Data", data.items())


def _role(item: Object, _: Object) -> Cards:
    def row(rule: Object) -> list[str]:
        fields = ("apiGroups", "resources", "resourceNames", "nonResourceURLs", "verbs")
        return [", ".join(each or "core" for each in rule.get(field) or []) for field in fields]

    yield grid("Rules", ("Groups", "Resources", "Names", "URLs", "Verbs"), map(row, item.get("rules") or []))


def _definition(item: Object, _: Object) -> Cards:
    yield facts("Spec", flatten(_without(item["spec"], "versions")))
    yield _records("Versions", item["spec"]["versions"], {"Name": "name", "Served": "served", "Stored": "storage"})


_CARDS: Final[dict[str, Callable[[Object, Object], Cards] | None]] = {
    "clusterroles.rbac.authorization.k8s.io": _role,
    "configmaps": _config_map,
    "customresourcedefinitions.apiextensions.k8s.io": _definition,
    "endpointslices.discovery.k8s.io": _endpoints,
    "events": None,
    "events.events.k8s.io": None,
    "ingresses.networking.k8s.io": _ingress,
    "nodes": _node,
    "pods": pod_cards,
    "roles.rbac.authorization.k8s.io": _role,
    "secrets": None,  # only `object_details` may give out a Secret's values
    "services": _service,
    **{each.group_resource: _workload for each in workload_resources()},
}
