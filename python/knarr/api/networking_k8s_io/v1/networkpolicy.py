"""NetworkPolicy: restricts the ingress and egress traffic of selected pods. Each node enforces it for its own pods
(knarr.network.policy.enforcer)."""

from knarr.api._shared.shorthands import fail_at, if_present
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    count_of,
    entries,
    fail,
    is_set,
    label_selector,
    meta_create,
    meta_update,
    native,
    one_of,
    ratchet,
    when,
)

PORT = TypeRules(
    "NetworkPolicyPort",
    type="io.k8s.api.networking.v1.NetworkPolicyPort",
    defaults=(set_to("protocol", "TCP"),),
    rules=(
        at("protocol", one_of("TCP", "UDP", "SCTP")),
        native("endPortNeedsNumber"),
        if_present("port", native("portNumberOrName")),
        native("endPort"),
    ),
)

PEER = TypeRules(
    "NetworkPolicyPeer",
    rules=(
        if_present("podSelector", label_selector()),
        if_present("namespaceSelector", label_selector()),
        if_present("ipBlock", native("ipBlock")),
        when(count_of(("podSelector", "namespaceSelector", "ipBlock"), 0, 0), fail("required", "must specify a peer")),
        when(
            all_of(is_set("ipBlock", pointer=True), count_of(("podSelector", "namespaceSelector"), 1)),
            fail("forbidden", "may not specify both ipBlock and another peer"),
        ),
    ),
)

SPEC = TypeRules(
    "NetworkPolicySpec",
    type="io.k8s.api.networking.v1.NetworkPolicySpec",
    defaults=(
        set_to("policyTypes", ["Ingress", "Egress"], when=is_set("egress")),
        set_to("policyTypes", ["Ingress"]),
    ),
    rules=(
        at("podSelector", label_selector()),
        at("ingress[*]", at("ports[*]", apply("NetworkPolicyPort")), at("from[*]", apply("NetworkPolicyPeer"))),
        at("egress[*]", at("ports[*]", apply("NetworkPolicyPort")), at("to[*]", apply("NetworkPolicyPeer"))),
        when(
            entries("policyTypes", 3),
            fail_at("policyTypes", "invalid", "may not specify more than two policyTypes"),
            otherwise=[at("policyTypes[*]", one_of("Ingress", "Egress"))],
        ),
    ),
    uses=(PORT, PEER),
)

KIND = Kind(
    group="networking.k8s.io",
    version="v1",
    kind="NetworkPolicy",
    types=(SPEC,),
    create=(meta_create(), at("spec", apply("NetworkPolicySpec"))),
    update=(meta_update(), ratchet(at("spec", apply("NetworkPolicySpec")))),
    warnings=(native("networkWarnings"),),
    generation=("spec",),
    columns=(
        NAME,
        Column("Pod-Selector", path="spec.podSelector", cell="workload.selector"),
        AGE,
    ),
)
