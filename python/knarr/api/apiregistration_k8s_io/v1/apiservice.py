"""APIService: says which server serves a group version (apiserver/aggregation)."""

from knarr.api._shared.shorthands import fail_at
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    at,
    between,
    is_set,
    is_unset,
    is_value,
    meta_create,
    meta_update,
    native,
    not_,
    one_of,
    required,
    text,
    when,
)

_TYPES = "io.k8s.kube-aggregator.pkg.apis.apiregistration.v1"
_INSECURE = "insecureSkipTLSVerify"
_SERVICE = TypeRules("APIServiceReference", type=f"{_TYPES}.ServiceReference", defaults=(set_to("port", 443),))

_LOCAL = (
    at("caBundle", native("localCaBundle")),
    when(is_value(_INSECURE, True), fail_at(_INSECURE, "invalid", f"local APIServices may not have {_INSECURE}")),
)
_REMOTE = (
    at("service.namespace", required()),
    at("service.name", required()),
    at(
        "service.port", between(1, 65535, zero=True, detail="port is not valid: must be between 1 and 65535, inclusive")
    ),
    when(
        all_of(is_value(_INSECURE, True), is_set("caBundle")),
        fail_at(_INSECURE, "invalid", "may not be true if caBundle is present"),
    ),
    # Never aggregate these groups. The server reads them from its own store, and aggregating one would be irreversible.
    when(is_unset("group"), fail_at("service", "forbidden", "the core group cannot be aggregated")),
    when(
        is_value("group", "apiregistration.k8s.io"),
        fail_at("service", "forbidden", "apiregistration.k8s.io cannot be aggregated"),
    ),
)
_SPEC = at(
    "spec",
    when(
        not_(is_value("version", "v1")),
        at("group", required("only v1 may have an empty group and it better be legacy kube")),
    ),
    at("group", text("dns1123Subdomain")),
    at("version", text("dns1035Label", empty=True)),
    at("groupPriorityMinimum", between(1, 20000, zero=True, detail="must be positive and less than 20000")),
    at("versionPriority", between(1, 1000, zero=True, detail="must be positive and less than 1000")),
    when(is_set("service", pointer=True), *_REMOTE, otherwise=_LOCAL),
)
_NAME = native("apiServiceName")
_KEPT = ("labels", "annotations", "finalizers", "ownerReferences")

KIND = Kind(
    group="apiregistration.k8s.io",
    version="v1",
    kind="APIService",
    types=(_SERVICE,),
    create=(_NAME, meta_create("pathSegment", namespaced=False, finalizers="any"), _SPEC),
    update=(meta_update(finalizers="any"), _NAME, _SPEC),
    has_status=True,
    prepare_create=(steps.native("localAvailable"),),
    prepare_status=tuple(steps.keep(f"metadata.{field}") for field in _KEPT),
    subresources=(
        status(meta_update(finalizers="any"), at("status.conditions[*].status", one_of("True", "False", "Unknown"))),
    ),
    columns=(
        NAME,
        Column("Service", "The reference to the service that hosts this API endpoint.", cell="apiservice.service"),
        Column("Available", "Whether this service is available.", cell="apiservice.available"),
        AGE,
    ),
    unconditional_update=False,
)
