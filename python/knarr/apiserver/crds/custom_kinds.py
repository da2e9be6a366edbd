"""Pure functions of CustomResourceDefinitions. They compute the kinds that a definition declares, whether its names are
free, and its status.

Source: apiextensions-apiserver `pkg/apiserver/customresource_handler.go`, `pkg/controller/{status,establish}`.
"""

import base64
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple
lazy import ssl

from knarr.apiserver.discovery import version_rank
from knarr.declare import AGE, NAME, Column, Kind, steps
from knarr.declare.kind import Custom, Scale, Selectable, Subresource, status
from knarr.declare.rules import meta_create, meta_update
from knarr.kits.objects import Object, is_condition_true

GROUP: Final = "apiextensions.k8s.io"
PLURAL: Final = "customresourcedefinitions"
#: The type that all custom objects have in common.
TYPE: Final = "io.k8s.apimachinery.pkg.apis.meta.v1.PartialObjectMetadata"
# A status update keeps the metadata of the object.
_PRESERVED_METADATA: Final = ("labels", "annotations", "finalizers", "ownerReferences", "generateName")


def kinds_from_crd(definition: Mapping[str, Any]) -> list[Kind]:
    """Build a kind for each version of a CRD, including versions that are not served."""
    spec, names = definition["spec"], definition["status"]["acceptedNames"]
    fields = {
        each["jsonPath"].removeprefix(".") for one in spec["versions"] for each in one.get("selectableFields", ())
    }
    return [
        _declare_kind(definition["metadata"]["name"], spec, names, version, sorted(fields))
        for version in spec["versions"]
    ]


def _declare_kind(name: str, spec: Object, names: Object, version: Object, selected: list[str]) -> Kind:
    namespaced = spec["scope"] == "Namespaced"
    subresources = version.get("subresources") or {}
    has_status = subresources.get("status") is not None
    own = {each["jsonPath"].removeprefix(".") for each in version.get("selectableFields", ())}
    return Kind(
        group=spec["group"],
        version=version["name"],
        kind=names["kind"],
        list_kind=names["listKind"],
        plural=names["plural"],
        singular=names["singular"],
        short=tuple(names.get("shortNames") or ()),
        categories=tuple(names.get("categories") or ()),
        type=TYPE,
        namespaced=namespaced,
        create=(meta_create(namespaced=namespaced, finalizers="any"),),
        update=(meta_update(finalizers="any"),),
        has_status=has_status,
        generation=("*",),
        prepare_status=tuple(steps.keep(f"metadata.{field}") for field in _PRESERVED_METADATA),
        subresources=tuple(_declare_subresources(subresources)),
        selectable=tuple(Selectable(field, hidden=field not in own) for field in selected),
        columns=(NAME, *_printer_columns(version)),
        protobuf=False,
        unconditional_update=False,
        custom=Custom(
            schema=(version.get("schema") or {}).get("openAPIV3Schema") or {},
            stored=version["storage"],
            served=version["served"],
            defined_by=(GROUP, PLURAL, name),
            webhook=_conversion_webhook(spec),
        ),
        deprecation=deprecation_warning(spec, version),
    )


def _conversion_webhook(spec: Mapping[str, Any]) -> Object | None:
    conversion: Object = spec.get("conversion") or {}
    return conversion.get("webhook") if conversion.get("strategy") == "Webhook" else None


def has_invalid_ca_bundle(definition: Mapping[str, Any]) -> bool:
    """Whether the conversion webhook has a `caBundle` that contains no valid certificate."""
    bundle = ((_conversion_webhook(definition["spec"]) or {}).get("clientConfig") or {}).get("caBundle")
    if not bundle:
        return False
    found = re.findall(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", base64.b64decode(bundle), re.DOTALL)
    return not any(_is_certificate(each.decode("ascii", "replace")) for each in found)


def _is_certificate(pem: str) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem)
    except ssl.SSLError, ValueError:
        return False
    return True


def _declare_subresources(given: Object) -> Iterator[Subresource]:
    if given.get("status") is not None:
        yield status(meta_update(finalizers="any"))
    scale = given.get("scale")
    if scale is not None:
        paths = Scale(
            spec_replicas=scale["specReplicasPath"].removeprefix("."),
            status_replicas=scale["statusReplicasPath"].removeprefix("."),
            selector=(scale.get("labelSelectorPath") or "").removeprefix("."),
        )
        yield Subresource("scale", ("get", "patch", "update"), body=("autoscaling", "v1", "Scale"), scale=paths)


def _printer_columns(version: Object) -> Iterator[Column]:
    given = version.get("additionalPrinterColumns")
    if not given:
        yield Column(AGE.name, AGE.description, json_path=".metadata.creationTimestamp", type="date")
        return
    for column in given:
        path = column["jsonPath"]
        yield Column(
            column["name"],
            column.get("description") or f"Custom resource definition column (in JSONPath format): {path}",
            json_path=path,
            type=column["type"],
            format=column.get("format", ""),
            priority=column.get("priority", 0),
        )


def deprecation_warning(spec: Object, version: Object) -> str:
    """The warning for clients that use a deprecated version; "" if the version is not deprecated."""
    if not version.get("deprecated"):
        return ""
    if version.get("deprecationWarning") is not None:
        return str(version["deprecationWarning"])
    group, kind = spec["group"], spec["names"]["kind"]
    rank = version_rank(version["name"])
    better = [
        one["name"]
        for one in spec["versions"]
        if one["served"] and not one.get("deprecated") and version_rank(one["name"]) < rank
    ]
    use = f"; use {group}/{min(better, key=version_rank)} {kind}" if better else ""
    return f"{group}/{version['name']} {kind} is deprecated{use}"


class AcceptedNames(NamedTuple):
    """The names that a CRD has been granted. Other CRDs in its group cannot use them."""

    name: str
    group: str
    accepted: Mapping[str, Any]


def accepted_names(definition: Mapping[str, Any]) -> AcceptedNames:
    return AcceptedNames(
        definition["metadata"]["name"],
        definition["spec"]["group"],
        (definition.get("status") or {}).get("acceptedNames") or {},
    )


def with_condition(
    conditions: Iterable[Object], kind: str, state: bool, why: tuple[str, str], now: str
) -> list[Object]:
    """Set one condition. `why` is its reason and message. The transition time changes only when the status does."""
    new = {"type": kind, "status": str(state), "lastTransitionTime": now, "reason": why[0], "message": why[1]}
    out = [dict(each) for each in conditions]
    for at, each in enumerate(out):
        if each["type"] == kind:
            if each["status"] == new["status"]:
                new["lastTransitionTime"] = each["lastTransitionTime"]
            out[at] = each | new  # Keeps an observedGeneration that a client has set.
            return out
    return [*out, new]


def accept_names(
    definition: Mapping[str, Any], others: Iterable[AcceptedNames]
) -> tuple[Object, tuple[str, str] | None]:
    """Decide which names a CRD gets. Also returns a reason and message if another CRD holds some of them."""
    wanted = definition["spec"]["names"]
    current = accepted_names(definition)
    taken = [one.accepted for one in others if one.group == current.group and one.name != current.name]
    resources = {
        name for one in taken for name in (one.get("plural"), one.get("singular"), *(one.get("shortNames") or ()))
    }
    kind_names = {name for one in taken for name in (one.get("kind"), one.get("listKind"))}
    names: Object = {key: value for key, value in current.accepted.items() if value}
    conflict: tuple[str, str] | None = None
    for field, used in (("plural", resources), ("singular", resources), ("kind", kind_names), ("listKind", kind_names)):
        name = wanted.get(field, "")
        if name != names.get(field, "") and name in used:
            conflict = f"{field[0].upper()}{field[1:]}Conflict", f'"{name}" is already in use'
        else:
            names[field] = name
        if field == "singular":
            short = wanted.get("shortNames") or []
            known = names.get("shortNames") or []
            clashes = [f'"{name}" is already in use' for name in short if name not in known and name in resources]
            if clashes:
                conflict = "ShortNamesConflict", clashes[0] if len(clashes) == 1 else f"[{', '.join(clashes)}]"
            elif short:
                names["shortNames"] = short
            else:
                names.pop("shortNames", None)
    if wanted.get("categories"):
        names["categories"] = wanted["categories"]
    else:
        names.pop("categories", None)
    return names, conflict


def desired_status(definition: Mapping[str, Any], others: Iterable[AcceptedNames], now: str) -> Object | None:
    """Compute a CRD's new status, or None if it is unchanged. An established CRD stays established."""
    old = definition.get("status") or {}
    names, conflict = accept_names(definition, others)
    conditions = old.get("conditions") or []
    why = conflict or ("NoConflicts", "no conflicts found")
    new = with_condition(conditions, "NamesAccepted", conflict is None, why, now)
    if not is_condition_true(definition, "Established"):
        why = ("NotAccepted", "not all names are accepted")
        trusted = not has_invalid_ca_bundle(definition)
        if conflict is None and trusted:
            why = ("InitialNamesAccepted", "the initial names have been accepted")
        elif conflict is None:
            why = ("InvalidCABundle", "The conversion webhook CABundle is invalid")
        new = with_condition(new, "Established", conflict is None and trusted, why, now)
    if new == conditions and names == {key: value for key, value in (old.get("acceptedNames") or {}).items() if value}:
        return None
    return {"conditions": new, "acceptedNames": names}
