"""Probes and lifecycle handlers."""

from knarr.api._shared.shorthands import fail_at, if_present, non_negative
from knarr.declare import TypeRules, set_to
from knarr.declare.json import Nodes
from knarr.declare.rules import (
    apply,
    at,
    between,
    fail,
    is_unset,
    is_value,
    native,
    not_,
    one_of,
    required,
    union,
    when,
)

_MANY_HANDLERS = "may not specify more than 1 handler type"
_NO_HANDLER = "must specify a handler type"

HTTP_GET_ACTION = TypeRules(
    "HTTPGetAction",
    type="io.k8s.api.core.v1.HTTPGetAction",
    defaults=(set_to("path", "/"), set_to("scheme", "HTTP")),
    rules=(
        at("path", required()),
        at("port", native("portNumberOrName")),
        at("scheme", one_of("HTTP", "HTTPS")),
        native("headerNames"),
    ),
)

_COMMON: dict[str, Nodes] = {
    "exec": (at("command", required()),),
    "httpGet": (apply("HTTPGetAction"),),
    "tcpSocket": (at("port", native("portNumberOrName")),),
}

LIFECYCLE_HANDLER = TypeRules(
    "LifecycleHandler",
    rules=(union({**_COMMON, "sleep": (native("sleepSeconds"),)}, many=_MANY_HANDLERS, none=_NO_HANDLER),),
    uses=(HTTP_GET_ACTION,),
)

PROBE = TypeRules(
    "Probe",
    type="io.k8s.api.core.v1.Probe",
    defaults=(
        set_to("timeoutSeconds", 1),
        set_to("periodSeconds", 10),
        set_to("successThreshold", 1),
        set_to("failureThreshold", 3),
    ),
    rules=(
        union({**_COMMON, "grpc": (at("port", native("portNumberOrName")),)}, many=_MANY_HANDLERS, none=_NO_HANDLER),
        *non_negative("initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"),
        at("terminationGracePeriodSeconds", between(1)),
    ),
    uses=(HTTP_GET_ACTION,),
)

#: The rules of liveness and startup probes, whose successThreshold must be 1.
ONCE_PROBE = TypeRules(
    "Probe.once",
    rules=(
        apply("Probe"),
        when(not_(is_value("successThreshold", 1)), fail_at("successThreshold", "invalid", "must be 1")),
    ),
    uses=(PROBE,),
)

READINESS_PROBE = TypeRules(
    "Probe.readiness",
    rules=(
        apply("Probe"),
        if_present("terminationGracePeriodSeconds", fail("invalid", "must not be set for readinessProbes")),
    ),
    uses=(PROBE,),
)

_SIGNALS = [
    "SIGABRT",
    "SIGALRM",
    "SIGBUS",
    "SIGCHLD",
    "SIGCLD",
    "SIGCONT",
    "SIGFPE",
    "SIGHUP",
    "SIGILL",
    "SIGINT",
    "SIGIO",
    "SIGIOT",
    "SIGKILL",
    "SIGPIPE",
    "SIGPOLL",
    "SIGPROF",
    "SIGPWR",
    "SIGQUIT",
    "SIGRTMAX",
    *(f"SIGRTMAX-{offset}" for offset in range(1, 15)),
    "SIGRTMIN",
    *(f"SIGRTMIN+{offset}" for offset in range(1, 16)),
    "SIGSEGV",
    "SIGSTKFLT",
    "SIGSTOP",
    "SIGSYS",
    "SIGTERM",
    "SIGTRAP",
    "SIGTSTP",
    "SIGTTIN",
    "SIGTTOU",
    "SIGURG",
    "SIGUSR1",
    "SIGUSR2",
    "SIGVTALRM",
    "SIGWINCH",
    "SIGXCPU",
    "SIGXFSZ",
]

LIFECYCLE = TypeRules(
    "Lifecycle",
    rules=(
        if_present("postStart", apply("LifecycleHandler")),
        if_present("preStop", apply("LifecycleHandler")),
        if_present(
            "stopSignal",
            when(
                # `$$$` is the PodSpec, because the rules nest as PodSpec > Container > Lifecycle.
                is_unset("$$$.os.name"),
                fail("forbidden", "may not be set for containers with empty `spec.os.name`"),
            ),
            when(is_value("$$$.os.name", "linux"), one_of(*sorted(_SIGNALS))),
            when(is_value("$$$.os.name", "windows"), one_of("SIGKILL", "SIGTERM")),
        ),
    ),
    uses=(LIFECYCLE_HANDLER,),
)
