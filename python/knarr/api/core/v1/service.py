"""Service: one name and address for the pods that match a selector."""

from knarr.api._shared.shorthands import fail_at
from knarr.declare import AGE, NAME, Column, Kind, Selectable, Subresource, TypeRules, clear, copy, each, set_to, steps
from knarr.declare.json import Node, Nodes
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    any_of,
    apply,
    at,
    between,
    entries,
    fail,
    forbidden,
    forbidden_pointer,
    is_set,
    is_unset,
    is_value,
    labels,
    meta_create,
    meta_update,
    native,
    not_,
    one_of,
    one_of_pointer,
    ratchet,
    same,
    text,
    text_pointer,
    unique,
    when,
)

_SPEC = "io.k8s.api.core.v1.ServiceSpec"
_PUBLIC = any_of(
    is_value("type", "NodePort", "LoadBalancer"), all_of(is_value("type", "ClusterIP"), is_set("externalIPs"))
)
_NEEDS_HEALTH_CHECK = all_of(is_value("type", "LoadBalancer"), is_value("externalTrafficPolicy", "Local"))
_HEADLESS = is_value("clusterIP", "None")
_EXTERNAL_NAME = is_value("type", "ExternalName")


def _forbid_headless(type_: str) -> Node:
    detail = f"may not be set to 'None' for {type_} services"
    return when(
        all_of(is_value("type", type_), _HEADLESS), fail("invalid", detail, report="clusterIPs[0]", value="None")
    )


SERVICE_PORT = TypeRules(
    "ServicePort",
    rules=(
        when(
            all_of(is_unset("name"), entries("$$.ports", 2)),
            fail_at("name", "required"),
            otherwise=[at("name", text("dns1123Label"))],
        ),
        at("port", between(1, 65535, zero=True)),
        at("protocol", one_of("SCTP", "TCP", "UDP", required=True)),
        at("targetPort", native("portNumberOrName")),
        at("appProtocol", text_pointer("qualifiedName")),
    ),
)

SERVICE_SPEC = TypeRules(
    "ServiceSpec",
    type=_SPEC,
    defaults=(
        set_to("sessionAffinity", "None"),
        clear("sessionAffinityConfig", when=is_value("sessionAffinity", "None")),
        set_to(
            "sessionAffinityConfig.clientIP.timeoutSeconds",
            10800,
            when=is_value("sessionAffinity", "ClientIP"),
            make=True,
        ),
        set_to("type", "ClusterIP"),
        each("ports", set_to("protocol", "TCP"), copy("targetPort", "port", zero=True)),
        set_to("externalTrafficPolicy", "Cluster", when=_PUBLIC),
        set_to("internalTrafficPolicy", "Cluster", when=is_value("type", "ClusterIP", "NodePort", "LoadBalancer")),
        set_to("allocateLoadBalancerNodePorts", True, when=is_value("type", "LoadBalancer")),
    ),
    rules=(
        when(all_of(is_unset("ports"), not_(_HEADLESS), not_(_EXTERNAL_NAME)), fail_at("ports", "required")),
        _forbid_headless("LoadBalancer"),
        _forbid_headless("NodePort"),
        when(
            _EXTERNAL_NAME,
            at("clusterIPs", forbidden("may not be set for ExternalName services")),
            at("ipFamilies", forbidden("may not be set for ExternalName services")),
            at("ipFamilyPolicy", forbidden_pointer("may not be set for ExternalName services")),
            at("externalName", when(is_value(".", None, "."), fail("required"), otherwise=[native("externalName")])),
        ),
        at("ports", at("[*]", apply("ServicePort")), unique("name", report="name", skip_empty=True)),
        at("selector", labels()),
        at("sessionAffinity", one_of("ClientIP", "None", required=True)),
        when(
            is_value("sessionAffinity", "ClientIP"),
            at(
                "sessionAffinityConfig.clientIP.timeoutSeconds",
                between(1, 86400, detail="must be greater than 0 and less than 86400"),
            ),
        ),
        when(
            is_value("sessionAffinity", "None"),
            at("sessionAffinityConfig", forbidden_pointer("must not be set when session affinity is None")),
        ),
        native("serviceAddresses"),
        at("externalIPs[*]", native("endpointAddress")),
        at("type", one_of("ClusterIP", "ExternalName", "LoadBalancer", "NodePort", required=True)),
        when(
            is_value("type", "ClusterIP"),
            at("ports[*].nodePort", forbidden("may not be used when `type` is 'ClusterIP'")),
        ),
        at("ports", unique("nodePort", "protocol", report="nodePort", skip_empty=True), native("servicePortTwice")),
        when(
            is_set("loadBalancerSourceRanges"),
            when(
                not_(is_value("type", "LoadBalancer")),
                fail("forbidden", "may only be used when `type` is 'LoadBalancer'", report="LoadBalancerSourceRanges"),
            ),
            native("sourceRanges"),
        ),
        when(
            not_(is_value("type", "LoadBalancer")),
            at(
                "allocateLoadBalancerNodePorts",
                forbidden_pointer("may only be used when `type` is 'LoadBalancer'"),
            ),
            at("loadBalancerClass", forbidden_pointer("may only be used when `type` is 'LoadBalancer'")),
            otherwise=[at("loadBalancerClass", text_pointer("qualifiedName"))],
        ),
        at(
            "externalTrafficPolicy",
            when(
                any_of(
                    all_of(is_value("$.type", "NodePort", "LoadBalancer")),
                    all_of(is_value("$.type", "ClusterIP"), is_set("$.externalIPs")),
                ),
                one_of("Cluster", "Local", required=True),
                otherwise=[when(is_set(), fail("invalid", "may only be set for externally-accessible services"))],
            ),
        ),
        when(
            _NEEDS_HEALTH_CHECK,
            at("healthCheckNodePort", between(1, 65535)),
            otherwise=[
                at(
                    "healthCheckNodePort",
                    when(
                        is_set(),
                        fail(
                            "invalid",
                            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'",
                        ),
                    ),
                )
            ],
        ),
        at("internalTrafficPolicy", one_of_pointer("Cluster", "Local")),
        at("trafficDistribution", one_of_pointer("PreferClose", "PreferSameZone", "PreferSameNode")),
    ),
    uses=(SERVICE_PORT,),
)

INGRESS = TypeRules(
    "LoadBalancerIngress",
    type="io.k8s.api.core.v1.LoadBalancerIngress",
    defaults=(set_to("ipMode", "VIP", when=is_set("ip")),),
)

_MODE = "metadata.annotations[service.kubernetes.io/topology-mode]"
_HINTS = "metadata.annotations[service.kubernetes.io/topology-aware-hints]"

_RULES: Nodes = (
    when(
        all_of(is_set(_MODE, pointer=True), is_set(_HINTS, pointer=True), not_(same(_MODE, _HINTS))),
        fail_at(_MODE, "invalid", f"must match {_HINTS.removeprefix('metadata.')} when both are specified"),
    ),
    at("spec", apply("ServiceSpec")),
    when(
        is_unset("spec.loadBalancerSourceRanges"),
        at(
            "metadata.annotations[service.beta.kubernetes.io/load-balancer-source-ranges]",
            when(
                not_(is_value("$.spec.type", "LoadBalancer")),
                forbidden_pointer("may only be used when `type` is 'LoadBalancer'"),
            ),
            native("sourceRangeList"),
        ),
    ),
)

# Clear the policy of an ExternalName Service, which has no cluster IP. Leave invalid values for validation to reject.
_NO_INTERNAL_POLICY = steps.clear(
    "spec.internalTrafficPolicy",
    when=all_of(is_value("spec.type", "ExternalName"), is_value("spec.internalTrafficPolicy", "Cluster", "Local")),
)

KIND = Kind(
    group="",
    version="v1",
    kind="Service",
    types=(SERVICE_SPEC, INGRESS),
    create=(meta_create("dns1123Label"), *_RULES),
    update=(meta_update(), at("spec", native("serviceAddressesUpdate")), ratchet(*_RULES)),
    warnings=(
        native("serviceWarnings"),
        *(at(f"spec.{field}", native("ipWarnings")) for field in ("externalIPs[*]", "loadBalancerIP")),
        at("spec.loadBalancerSourceRanges[*]", native("cidrWarnings")),
    ),
    has_status=True,
    create_on_update=True,
    prepare_create=(
        steps.overwrite("status", {"loadBalancer": {}}),
        steps.native("serviceClusterIPs"),
        _NO_INTERNAL_POLICY,
    ),
    prepare_update=(steps.native("serviceClusterIPs"), steps.native("serviceType"), _NO_INTERNAL_POLICY),
    subresources=(status(meta_update(), ratchet(native("serviceStatus"))), Subresource("proxy", cold=True)),
    selectable=(Selectable("spec.clusterIP"), Selectable("spec.type")),
    behavior="service",
    returns_deleted=True,
    columns=(
        NAME,
        Column(
            "Type",
            (
                "type determines how the Service is exposed. Defaults to ClusterIP. Valid options are "
                'ExternalName, ClusterIP, NodePort, and LoadBalancer. "ClusterIP" allocates a '
                "cluster-internal IP address for load-balancing to endpoints. Endpoints are determined by"
                " the selector or if that is not specified, by manual construction of an Endpoints object"
                ' or EndpointSlice objects. If clusterIP is "None", no virtual IP is allocated and the '
                'endpoints are published as a set of endpoints rather than a virtual IP. "NodePort" '
                "builds on ClusterIP and allocates a port on every node which routes to the same "
                'endpoints as the clusterIP. "LoadBalancer" builds on NodePort and creates an external '
                "load-balancer (if supported in the current cloud) which routes to the same endpoints as "
                'the clusterIP. "ExternalName" aliases this service to the specified externalName. '
                "Several other fields do not apply to ExternalName services. More info: "
                "https://kubernetes.io/docs/concepts/services-networking/service/#publishing-services-service-types"
            ),
            path="spec.type",
        ),
        Column("Cluster-IP", of="spec.clusterIP", cell="service.clusterIP"),
        Column("External-IP", of="spec.externalIPs", cell="service.externalIP"),
        Column("Port(s)", of="spec.ports", cell="service.ports"),
        AGE,
        Column("Selector", of="spec.selector", cell="selector.labels", priority=1),
    ),
)
