"""kubectl run: starts a pod with one container."""

import re
from dataclasses import replace
from typing import Final

from knarr.client.resources import PODS, SERVICES
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import (
    OVERRIDES,
    apply_overrides,
    build_metadata,
    env_variable,
    new_object,
    non_empty,
    parse_labels,
    post_object,
    typed_printer,
)
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode
from knarr.kubectl.remote.detach import DETACH_KEYS
from knarr.kubectl.remote.streams import QUIET, STDIN, TTY
from knarr.kubectl.resource.builder import FILES
from knarr.kubectl.resource.delete import CASCADE, DELETE_FLAGS, parse_cascade
from knarr.kubectl.resource.mutation import RECORD, SAVE_CONFIG, field_manager_flag
from knarr.kubectl.session import Object, Session
from knarr.kubectl.workloads.pods import running_timeout_flag
from knarr.values import variable
lazy from knarr.kubectl.remote.attach import run_attached

_PART: Final = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_LABEL: Final = "(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])"
_HOST: Final = rf"(?:{_LABEL}(?:\.{_LABEL})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?"
#: NAME[:TAG][@DIGEST]. Source: distribution/reference `regexp.go`.
_IMAGE: Final = re.compile(
    rf"(?:{_HOST}/)?{_PART}(?:/{_PART})*(?::\w[\w.-]{{0,127}})?"
    r"(?:@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?",
    re.ASCII,
)
#: kubectl accepts these flags of `delete` here, and ignores them.
_IGNORED: Final = (
    *FILES,
    *(flag for flag in DELETE_FLAGS if flag is not CASCADE),
    Flag("force", "", default=False),
    Flag("wait", "", default=False),
)


def _run(session: Session, line: Line) -> None:
    flags = line.flags
    policy = parse_cascade(session, flags.cascade)
    attached = flags.attach if flags.is_given("attach") else flags.stdin
    if flags.filename:
        session.warn(
            "Flag --filename has been deprecated, it is ignored by kubectl run and will be removed in a future release"
        )
    _validate_flags(line, attached=attached)
    show = typed_printer(session, "created")
    created = [post_object(session, PODS, apply_overrides(_build_pod(session, line), flags))]
    try:
        if flags.expose:
            created.append(post_object(session, SERVICES, _build_service(session, line)))
    finally:  # The pod exists even if its Service is rejected, so print the pod in any case.
        for item in [] if attached else created:
            show(item)
    if attached:
        run_attached(session, created[0], policy, with_service=flags.expose)


def _validate_flags(line: Line, *, attached: bool) -> None:
    flags = line.flags
    for what, value, valid in (
        ("restart policy", flags.restart, ("Always", "OnFailure", "Never")),
        ("image pull policy", flags.image_pull_policy, ("Always", "IfNotPresent", "Never")),
    ):
        if value and value not in valid:
            raise CommandError(f"invalid {what}: {value}, valid values are: {', '.join(valid)}")
    if not line.before_dash:
        raise CommandError("NAME is required for run")
    if not flags.image:
        raise CommandError("--image is required")
    if not _IMAGE.fullmatch(flags.image):
        raise CommandError(f'invalid image name "{flags.image}": invalid reference format')
    if flags.tty and not flags.stdin:
        raise CommandError("-i/--stdin is required for containers with -t/--tty=true")
    if flags.expose and not flags.port:
        raise CommandError("--port must be set when exposing a service")
    if flags.rm and not attached:
        raise CommandError("--rm should only be used for attached containers")
    if attached and dry_run_mode(flags) != "none":
        options = "attached containers options (--attach, --stdin, or --tty)"
        raise CommandError(f"--dry-run=[server|client] can't be used with {options}")


def _build_pod(session: Session, line: Line) -> Object:
    name, flags = line.words[0], line.flags
    container: Object = {"name": name, "image": flags.image}
    if words := line.words[1:]:
        container["command" if flags.command else "args"] = words
    if flags.port:
        container["ports"] = [{"containerPort": _parse_port(flags)}]
    if flags.env:
        container["env"] = [_parse_env_variable(text) for text in flags.env]
    container["resources"] = {}
    container |= non_empty(
        imagePullPolicy=flags.image_pull_policy,
        securityContext={"privileged": True} if flags.privileged else None,
        stdin=flags.stdin,
        stdinOnce=flags.stdin and not flags.leave_stdin_open,
        tty=flags.tty,
    )
    spec = {"containers": [container], "restartPolicy": flags.restart or "Always", "dnsPolicy": "ClusterFirst"}
    meta = build_metadata(name, labels=_pod_labels(flags, name), annotations=_parse_annotations(flags))
    return new_object(session, PODS, meta, spec=spec, status={})


def _build_service(session: Session, line: Line) -> Object:
    name, flags = line.words[0], line.flags
    port = _parse_port(flags)
    spec = {"ports": [{"protocol": "TCP", "port": port, "targetPort": port}], "selector": _pod_labels(flags, name)}
    meta = build_metadata(name, labels=parse_labels(flags.labels) if flags.labels else {})
    return new_object(session, SERVICES, meta, spec=spec, status={"loadBalancer": {}})


def _pod_labels(flags: Flags, name: str) -> dict[str, str]:
    return parse_labels(flags.labels) if flags.labels else {"run": name}


def _parse_annotations(flags: Flags) -> dict[str, str]:
    if invalid := [text for text in flags.annotations if "=" not in text[1:]]:
        raise CommandError(f"invalid annotations format: {', '.join(invalid)}")
    return dict(text.split("=", 1) for text in flags.annotations)


def _parse_port(flags: Flags) -> int:
    if not re.fullmatch(r"[+-]?\d+", flags.port):
        raise CommandError("--port must be a number")
    return int(flags.port)


def _parse_env_variable(text: str) -> Object:
    name, equals, value = text.partition("=")
    if not equals or variable(name):
        raise CommandError(f"invalid env: {text}")
    return env_variable(name, value)


COMMAND = Command(
    usage="NAME --image=IMAGE [flags] [-- ARGUMENTS...]",
    help="Start a pod with one container.",
    run=_run,
    flags=(
        *PRINT,
        DRY_RUN,
        SAVE_CONFIG,
        field_manager_flag("kubectl-run"),
        Flag("image", "The image to run.", required=True),
        Flag("image-pull-policy", "Always, IfNotPresent or Never."),
        Flag("env", "An environment variable: NAME=VALUE. May be repeated.", ()),
        Flag("port", "The port that the container listens on."),
        Flag("labels", "The pod's labels: 'a=b,c=d'. By default run=NAME.", short="l"),
        Flag("annotations", "An annotation of the pod: KEY=VALUE. May be repeated.", ()),
        Flag("restart", "When the container is started again: Always, OnFailure or Never.", "Always"),
        Flag("command", "The words behind -- replace the image's command, not only its arguments.", default=False),
        Flag("expose", "Also create a service for the port.", default=False),
        Flag("privileged", "Give the container all rights on its node.", default=False),
        *OVERRIDES,
        STDIN,
        TTY,
        QUIET,
        DETACH_KEYS,
        Flag("attach", "Connect to the container, as `attach` does. -i does so, too.", default=False),
        Flag("leave-stdin-open", "The container may read again after the session has ended.", default=False),
        Flag("rm", "Delete the pod after the session.", default=False),
        running_timeout_flag(60.0),
        RECORD,
        CASCADE,
        *(replace(flag, help="Has no effect, as in kubectl.") for flag in _IGNORED),
    ),
)
