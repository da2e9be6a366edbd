"""Containers: ports, environment, resources, and fields that only main or only init containers may have."""

from knarr.api._shared.probe import LIFECYCLE, ONCE_PROBE, READINESS_PROBE
from knarr.api._shared.security import SECURITY_CONTEXT
from knarr.api._shared.shorthands import field_defaults, if_present
from knarr.declare import TypeRules, native_default, set_to
from knarr.declare.rules import (
    apply,
    at,
    at_most,
    between,
    count_of,
    fail,
    first,
    forbidden,
    forbidden_pointer,
    is_set,
    is_value,
    name,
    native,
    one_of,
    one_of_pointer,
    required,
    text,
    unique,
    when,
)

CONTAINER_PORT = TypeRules(
    "ContainerPort",
    type="io.k8s.api.core.v1.ContainerPort",
    defaults=(set_to("protocol", "TCP"),),
    rules=(
        at("name", text("portName")),
        at("containerPort", first(required(number=True), between(1, 65535))),
        at("hostPort", between(1, 65535)),
        at("protocol", one_of("SCTP", "TCP", "UDP", required=True)),
    ),
)

OBJECT_FIELD_SELECTOR = field_defaults("ObjectFieldSelector", apiVersion="v1")

KEY_SELECTOR = TypeRules(
    "KeySelector",
    rules=(
        at("name", text("dns1123Subdomain", empty=True)),
        at("key", first(required(), text("configMapKey"))),
    ),
)

_VALUE_SOURCES = ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef")
_NO_VALUE_SOURCE = (
    "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
)

_FILE_KEY_SELECTOR = (
    at("key", first(required(), text("relaxedEnvVarName"))),
    at("volumeName", name("dns1123Label"), native("envFileVolume")),
    at("path", required(), text("noBacksteps")),
)

ENV_VAR = TypeRules(
    "EnvVar",
    rules=(
        at("name", first(required(), text("relaxedEnvVarName"))),
        when(
            is_set("valueFrom", pointer=True),
            at(
                "valueFrom",
                if_present("fieldRef", native("fieldRef")),
                if_present("resourceFieldRef", native("resourceFieldRef")),
                if_present("configMapKeyRef", apply("KeySelector")),
                if_present("secretKeyRef", apply("KeySelector")),
                if_present("fileKeyRef", *_FILE_KEY_SELECTOR),
                first(
                    when(count_of(_VALUE_SOURCES, 0, 0), fail("invalid", _NO_VALUE_SOURCE, value="")),
                    when(
                        is_set("$.value"), fail("invalid", "may not be specified when `value` is not empty", value="")
                    ),
                    when(
                        count_of(_VALUE_SOURCES, 2),
                        fail("invalid", "may not have more than one field specified at a time", value=""),
                    ),
                ),
            ),
        ),
    ),
    uses=(OBJECT_FIELD_SELECTOR, KEY_SELECTOR),
)

CONTAINER = TypeRules(
    "Container",
    type="io.k8s.api.core.v1.Container",
    defaults=(
        native_default("imagePullPolicy"),
        set_to("terminationMessagePath", "/dev/termination-log"),
        set_to("terminationMessagePolicy", "File"),
    ),
    rules=(
        at("name", name("dns1123Label")),
        at("image", required()),
        at("terminationMessagePolicy", one_of("File", "FallbackToLogsOnError", required=True)),
        at("ports", at("[*]", apply("ContainerPort")), unique("name", report="name", skip_empty=True)),
        at("env[*]", apply("EnvVar")),
        native("envFrom"),
        at("volumeMounts", native("mounts")),
        at("volumeDevices", native("devices")),
        at("imagePullPolicy", one_of("Always", "IfNotPresent", "Never", required=True)),
        at("resources", native("resources")),
        native("resizePolicy"),
        if_present("securityContext", apply("SecurityContext")),
    ),
    uses=(CONTAINER_PORT, ENV_VAR, SECURITY_CONTEXT),
)

_PROBES = (
    if_present("lifecycle", apply("Lifecycle")),
    if_present("livenessProbe", apply("Probe.once")),
    if_present("readinessProbe", apply("Probe.readiness")),
    if_present("startupProbe", apply("Probe.once")),
)

_RESTART_FIELDS = ("restartPolicy", "restartPolicyRules")
_NO_RESTART_POLICY = at(
    "restartPolicy", required("must specify restartPolicy when restart rules are used", pointer=True)
)

RESTART_RULES = TypeRules(
    "Container.restart",
    rules=(
        _NO_RESTART_POLICY,
        at("restartPolicy", one_of_pointer("Always", "Never", "OnFailure")),
        at("restartPolicyRules", at_most(20)),
        at(
            "restartPolicyRules[*]",
            at("action", one_of("Restart", "RestartAllContainers")),
            at("exitCodes", required("must be specified", pointer=True)),
            if_present("exitCodes", at("operator", one_of("In", "NotIn")), at("values", at_most(255))),
        ),
    ),
)

_ONLY_SIDECARS = "may not be set for init containers without restartPolicy=Always"

#: The rules of a PodSpec's `containers`, beyond those of every container. `$` is the container.
MAIN_CONTAINER = TypeRules(
    "Container.main",
    rules=(*_PROBES, when(count_of(_RESTART_FIELDS, 1), apply("Container.restart"))),
    uses=(LIFECYCLE, ONCE_PROBE, READINESS_PROBE, RESTART_RULES),
)

INIT_CONTAINER = TypeRules(
    "Container.init",
    rules=(
        when(count_of(_RESTART_FIELDS, 1), first(_NO_RESTART_POLICY, apply("Container.restart"))),
        when(
            is_value("restartPolicy", "Always"),
            *_PROBES,
            otherwise=[
                *(
                    at(field, forbidden_pointer(_ONLY_SIDECARS))
                    for field in ("lifecycle", "livenessProbe", "readinessProbe", "startupProbe")
                ),
                at("resizePolicy[*]", native("initResizePolicy")),
            ],
        ),
    ),
    uses=MAIN_CONTAINER.uses,
)

_NOT_EPHEMERAL = "cannot be set for an Ephemeral Container"

EPHEMERAL_CONTAINER = TypeRules(
    "Container.ephemeral",
    type="io.k8s.api.core.v1.EphemeralContainer",
    defaults=CONTAINER.defaults,
    rules=(
        *(at(field, forbidden(_NOT_EPHEMERAL)) for field in ("ports", "resources", "resizePolicy")),
        *(
            at(field, forbidden_pointer(_NOT_EPHEMERAL))
            for field in (*_RESTART_FIELDS, "livenessProbe", "readinessProbe", "startupProbe", "lifecycle")
        ),
        at("image", native("trimmed")),
        at("volumeMounts[*]", *(at(field, forbidden(_NOT_EPHEMERAL)) for field in ("subPath", "subPathExpr"))),
    ),
)
