"""PodSpec and PodTemplateSpec, which Pod and all kinds that create pods share."""

from knarr.api._shared.container import CONTAINER, INIT_CONTAINER, MAIN_CONTAINER
from knarr.api._shared.scheduling import NODE_AFFINITY, POD_AFFINITY, SPREAD, TOLERATION
from knarr.api._shared.security import OPERATING_SYSTEM, POD_SECURITY_CONTEXT, in_containers
from knarr.api._shared.shorthands import fail_at, if_present
from knarr.api._shared.volume import VOLUME
from knarr.declare import TypeRules, copy, set_to, steps
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    at_most,
    between,
    count_of,
    fail,
    first,
    forbidden,
    is_set,
    is_unset,
    is_value,
    labels,
    native,
    one_of,
    ratchet,
    required,
    text,
    text_pointer,
    unique,
    when,
)

_NAMESERVERS_MAX = 3
_SEARCHES_MAX = 32
_CLAIM_NAMES = ("resourceClaimName", "resourceClaimTemplateName")
_MANY_CLAIM_NAMES = "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"
_NO_CLAIM_NAME = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"

_POD_RESOURCES = when(
    is_value("$.os.name", "windows"),
    fail("forbidden", "may not be set for a windows pod"),
    otherwise=[
        at("claims", forbidden("claims may not be set for Resources at pod-level")),
        native("resources", pod=True),
        native("withinPodResources"),
    ],
)

#: Applies the PodSpec defaults that earlier releases did not set. This step sees the stored object, so that it can
#: avoid changing a pod or template that was stored without these defaults.
LATE_DEFAULTS = steps.native("lateDefaults")

POD_DNS = TypeRules(
    "PodSpec.dnsConfig",
    rules=(
        at(
            "nameservers",
            at_most(_NAMESERVERS_MAX, invalid=f"must not have more than {_NAMESERVERS_MAX} nameservers"),
            at("[*]", native("podSpecAddress")),
        ),
        at(
            "searches",
            at_most(_SEARCHES_MAX, invalid=f"must not have more than {_SEARCHES_MAX} search paths"),
            native("searches"),
        ),
        at("options[*]", when(is_unset("name"), fail("required", "must not be empty"))),
    ),
)

POD_SPEC = TypeRules(
    "PodSpec",
    type="io.k8s.api.core.v1.PodSpec",
    defaults=(
        set_to("dnsPolicy", "ClusterFirst"),
        set_to("restartPolicy", "Always"),
        set_to("securityContext", {}),
        set_to("terminationGracePeriodSeconds", 30),
        set_to("schedulerName", "default-scheduler"),
        # serviceAccount is the deprecated name of serviceAccountName. Responses always contain both fields.
        copy("serviceAccountName", "serviceAccount"),
        copy("serviceAccount", "serviceAccountName"),
    ),
    rules=(
        at("terminationGracePeriodSeconds", required(pointer=True)),
        at("volumes", at("[*]", apply("Volume")), unique("name", report="name", skip_empty=True, sound=True)),
        at(
            "resourceClaims",
            at(
                "[*]",
                at("name", first(required(), text("dns1123Label"))),
                when(count_of(_CLAIM_NAMES, 2), fail("invalid", _MANY_CLAIM_NAMES)),
                when(count_of(_CLAIM_NAMES, 0, 0), fail("invalid", _NO_CLAIM_NAME)),
                *(at(field, text_pointer("dns1123Subdomain")) for field in _CLAIM_NAMES),
            ),
            unique("name", report="name"),
        ),
        at(
            "containers",
            required(),
            at("[*]", apply("Container"), apply("Container.main")),
            unique("name", report="name"),
            native("hostPorts"),
        ),
        at("initContainers", at("[*]", apply("Container"), apply("Container.init")), native("initHostPorts")),
        native("initNames"),
        if_present("resources", _POD_RESOURCES),
        when(is_value("hostNetwork", True), native("hostNetworkPorts")),
        at("restartPolicy", one_of("Always", "OnFailure", "Never", required=True)),
        at("dnsPolicy", one_of("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None", required=True)),
        at("nodeSelector", labels()),
        at("securityContext", when(is_set(), apply("PodSecurityContext"))),
        when(
            all_of(is_value("shareProcessNamespace", True), is_value("hostPID", True)),
            fail_at("shareProcessNamespace", "invalid", "ShareProcessNamespace and HostPID cannot both be enabled"),
        ),
        at(
            "affinity",
            at("nodeAffinity", when(is_set(), apply("NodeAffinity"))),
            at("podAffinity", when(is_set(), apply("PodAffinity"))),
            at("podAntiAffinity", when(is_set(), apply("PodAffinity"))),
        ),
        first(
            when(
                all_of(is_value("dnsPolicy", "None"), is_unset("dnsConfig", pointer=True)),
                fail_at("dnsConfig", "required", "must provide `dnsConfig` when `dnsPolicy` is None"),
            ),
            when(
                all_of(is_value("dnsPolicy", "None"), is_unset("dnsConfig.nameservers")),
                fail_at(
                    "dnsConfig.nameservers",
                    "required",
                    "must provide at least one DNS nameserver when `dnsPolicy` is None",
                ),
            ),
            at("dnsConfig", apply("PodSpec.dnsConfig")),
        ),
        at("readinessGates[*].conditionType", text("qualifiedName", empty=True)),
        at(
            "schedulingGates",
            at("[*]", native("gateName")),
            unique("name"),
        ),
        at(
            "topologySpreadConstraints",
            at("[*]", apply("TopologySpreadConstraint")),
            native("spreadRepeated"),
        ),
        native("hostProcess"),
        when(
            is_value("hostUsers", False),
            *in_containers(at("volumeDevices", forbidden("when `hostUsers` is false"))),
            *(
                when(is_value(field, True), fail("forbidden", "when `hostUsers` is false", report=shown))
                for field, shown in (("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC"))
            ),
        ),
        if_present(
            "hostnameOverride",
            *(
                when(is_value(f"$.{field}", True), fail("forbidden", f"may not be specified when {field} is true"))
                for field in ("setHostnameAsFQDN", "hostNetwork")
            ),
            at_most(64),
            text("dns1123Subdomain", empty=True),
        ),
        at("serviceAccountName", text("dns1123Subdomain")),
        at("nodeName", text("dns1123Subdomain")),
        at("activeDeadlineSeconds", between(1, 2**31 - 1)),
        at("hostname", text("dns1123Label")),
        at("subdomain", text("dns1123Label")),
        at("tolerations[*]", apply("Toleration")),
        at(
            "hostAliases[*]",
            at("ip", native("podSpecAddress")),
            at("hostnames[*]", text("dns1123Subdomain", empty=True)),
        ),
        at("priorityClassName", text("dns1123Subdomain")),
        at("runtimeClassName", text_pointer("dns1123Subdomain")),
        if_present("preemptionPolicy", one_of("PreemptLowerPriority", "Never", required=True)),
        at("overhead", when(is_set(), native("overhead"))),
        when(is_set("os", pointer=True), apply("PodSpec.os")),
    ),
    uses=(
        CONTAINER,
        INIT_CONTAINER,
        MAIN_CONTAINER,
        VOLUME,
        NODE_AFFINITY,
        POD_AFFINITY,
        SPREAD,
        TOLERATION,
        POD_SECURITY_CONTEXT,
        OPERATING_SYSTEM,
        POD_DNS,
    ),
)

POD_TEMPLATE = TypeRules(
    "PodTemplateSpec",
    rules=(
        # Kubernetes reports a template's labels at `template.labels`, without `metadata`.
        native("templateMeta"),
        native("templateAnnotations"),
        ratchet(at("spec", apply("PodSpec")), native("profileAnnotations")),
        at("spec.ephemeralContainers", forbidden("ephemeral containers not allowed in pod template")),
    ),
    uses=(POD_SPEC,),
)
