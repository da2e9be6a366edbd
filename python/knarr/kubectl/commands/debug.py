"""kubectl debug: starts a container with debugging tools that the application's image lacks."""

from collections.abc import Iterable
from typing import Final

from knarr.client.dead_ends import container_status, has_exited
from knarr.client.errors import NotFound
from knarr.client.workloads import container_named
from knarr.files.documents import documents
from knarr.kits.system.bounded_read import read_file
from knarr.kits.text.image_references import is_reference
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, UsageError, format_open_error
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.debug import (
    PROFILES,
    DebugOptions,
    copy_pod,
    ephemeral_container,
    may_lack_capabilities,
    node_pod,
)
from knarr.kubectl.generators.objects import random_suffix
from knarr.kubectl.remote.streams import QUIET, STDIN, TTY, attach_or_log
from knarr.kubectl.resource.builder import FILENAME, Item
from knarr.kubectl.resource.watch import watch_object
from knarr.kubectl.session import Object, Place, Session
from knarr.kubectl.workloads.pods import CONTAINER, check_can_start, fetch_targets

_KEEP: Final = ("labels", "annotations", "liveness", "readiness", "startup", "init-containers")
_PULL_POLICIES: Final = ("", "Always", "IfNotPresent", "Never")


def _debug(session: Session, line: Line) -> None:
    flags = line.flags
    options = _parse_options(flags, line.after_dash)
    _validate_flags(session, line, options)
    for item in fetch_targets(session, line.before_dash):
        kind = item.object["kind"]
        if kind == "Node":
            pod, container = _debug_node(session, options, item.place.name)
        elif kind == "Pod" and flags.copy_to:
            pod, container = _debug_copy(session, options, item)
        elif kind == "Pod":
            pod, container = _debug_in_pod(session, options, item)
        else:
            group_version = item.object["apiVersion"]
            raise CommandError(f'"{group_version}, Kind={kind}" not supported by debug')
        attach = flags.attach if flags.is_given("attach") else flags.stdin
        if attach and container:
            _wait_for_container(session, pod, container)
            attach_or_log(session, pod, container)


# ---- the command line ----


def _parse_options(flags: Flags, command: list[str]) -> DebugOptions:
    if flags.profile not in PROFILES:
        raise CommandError(f"unknown profile: {flags.profile}")
    return DebugOptions(
        profile=flags.profile,
        image=flags.image,
        command=command,
        arguments_only=flags.arguments_only,
        environment=_parse_key_values("env", flags.env),
        pull_policy=flags.image_pull_policy,
        stdin=flags.stdin,
        tty=flags.tty,
        images=_parse_key_values("set-image", flags.set_image),
        keep=frozenset(name for name in _KEEP if getattr(flags, f"keep_{name}")),
        share_processes=flags.share_processes if flags.is_given("share-processes") else None,
        same_node=flags.same_node,
        custom=_read_custom_profile(flags.custom) if flags.custom else {},
    )


def _read_custom_profile(file: str) -> Object:
    """Read the partial container spec of --custom. Raises CommandError."""
    try:
        fields: object = next(documents(read_file(file)), {})
    except OSError as error:
        raise CommandError(
            f"must pass a container spec json file for custom profile: {format_open_error(error)}"
        ) from None
    except ValueError as error:
        raise CommandError(f"{file} does not contain a valid container spec: {error}") from None
    if not isinstance(fields, dict):
        raise CommandError(f"{file} does not contain a valid container spec: it must be a mapping")
    if any(fields.get(name) for name in ("name", "command", "image", "lifecycle", "volumeDevices")):
        raise CommandError("name, command, image, lifecycle and volume devices are not modifiable via custom profile")
    return fields


def _parse_key_values(flag: str, given: Iterable[str]) -> dict[str, str]:
    for text in given:
        if "=" not in text:
            raise UsageError(f'invalid argument "{text}" for "--{flag}" flag: {text} must be formatted as key=value')
    return {name: value for name, _, value in (text.partition("=") for text in given)}


def _validate_flags(session: Session, line: Line, options: DebugOptions) -> None:
    """Validate the flags in the same order as kubectl."""
    flags = line.flags
    if flags.attach and not flags.image and not flags.container:
        raise CommandError("you must specify --container or create a new container using --image in order to attach.")
    if flags.copy_to:
        if not flags.image and not options.images and not options.command:
            raise CommandError("you must specify --image, --set-image or command arguments.")
        if options.command and not flags.container and not flags.image:
            raise CommandError("you must specify an existing container or a new image when specifying args.")
    else:
        for name in ("replace", "same-node", "set-image"):
            if getattr(flags, name):
                raise CommandError(f"--{name} may only be used with --copy-to.")
        if not flags.image:
            raise CommandError("you must specify --image when not using --copy-to.")
    if flags.image and not is_reference(flags.image):
        raise CommandError(f'invalid image name "{flags.image}": invalid reference format')
    if not line.before_dash and not flags.filename:
        raise CommandError("NAME or filename is required for debug")
    if flags.image_pull_policy not in _PULL_POLICIES:
        raise CommandError(f"invalid image pull policy: {flags.image_pull_policy}")
    for name, image in options.images.items():
        if not is_reference(image):
            raise CommandError(f'invalid image name "{image}" for container "{name}": invalid reference format')
    if flags.target:
        if flags.copy_to:
            raise CommandError("--target is incompatible with --copy-to. Use --share-processes instead.")
        _say_unless_quiet(
            session,
            f'Targeting container "{flags.target}". If you don\'t see processes from this container it may be because '
            "the container runtime doesn't support this feature.",
        )
    if flags.tty and not flags.stdin:
        raise CommandError("-i/--stdin is required for containers with -t/--tty=true")
    if flags.profile == "legacy":
        session.warn(
            "--profile=legacy is deprecated and planned to be removed in v1.39. It is recommended to specify "
            'other profile, for example "--profile=general".'
        )


# ---- containers ----


def _debug_in_pod(session: Session, options: DebugOptions, item: Item) -> tuple[Place, str]:
    name = session.flags.container or _new_container_name(session, item.object)
    container = ephemeral_container(options, name, session.flags.target)
    _warn_if_not_root(session, item.object, container)
    # Without $setElementOrder, the server would put the new container first.
    order = [{"name": each["name"]} for each in [*(item.object["spec"].get("ephemeralContainers") or []), container]]
    patch = {"spec": {"ephemeralContainers": [container], "$setElementOrder/ephemeralContainers": order}}
    try:
        session.patch(item.place.path("ephemeralcontainers"), "strategic", patch)
    except NotFound as error:
        if error.details.get("name"):
            raise
        why = f'error from server: "{error}"'
        raise CommandError(f"ephemeral containers are disabled for this cluster ({why})") from None
    return item.place, name


def _debug_copy(session: Session, options: DebugOptions, item: Item) -> tuple[Place, str]:
    flags = session.flags
    name = flags.container
    if not options.image and options.images and container_named(item.object, name) is None:
        name = ""  # only the images change
    elif not name:
        name = _new_container_name(session, item.object)
    pod = copy_pod(options, item.object, flags.copy_to, name)
    container = container_named(pod, name)
    if container is not None:
        _warn_if_not_root(session, pod, container)
    place = Place(item.place.served, item.place.namespace)
    session.ask("POST", place.path(), body=pod)
    if flags.replace:
        session.ask("DELETE", item.place.path(), body={"gracePeriodSeconds": 0})
    return Place(place.served, place.namespace, flags.copy_to), name


def _debug_node(session: Session, options: DebugOptions, node: str) -> tuple[Place, str]:
    name = session.flags.container or "debugger"
    place = Place(session.kind("pods"), session.namespace, f"node-debugger-{node}-{random_suffix()}")
    _say_unless_quiet(session, f"Creating debugging pod {place.name} with container {name} on node {node}.")
    session.ask("POST", Place(place.served, place.namespace).path(), body=node_pod(options, node, place.name, name))
    return place, name


def _new_container_name(session: Session, pod: Object) -> str:
    name = f"debugger-{random_suffix()}"
    while container_named(pod, name) is not None:
        name = f"debugger-{random_suffix()}"
    _say_unless_quiet(session, f"Defaulting debug container name to {name}.")
    return name


def _say_unless_quiet(session: Session, text: str) -> None:
    if not session.flags.quiet:
        session.say(text)


def _warn_if_not_root(session: Session, pod: Object, container: Object) -> None:
    if may_lack_capabilities(pod, container):
        session.warn(
            "Warning: Non-root user is configured for the entire target Pod, and some capabilities granted by debug "
            'profile may not work. Please consider using "--custom" with a custom profile that specifies '
            '"securityContext.runAsUser: 0".'
        )


def _wait_for_container(session: Session, place: Place, container: str) -> None:
    """Wait until the container runs or has ended. Meanwhile, print why it is waiting. Raises ApiError, and
    CommandError if it cannot start."""
    reported = set[str]()
    for pod in watch_object(session, place):
        if pod is None:
            raise NotFound(404, "NotFound", f'pods "{place.name}" not found')
        if _has_started(session, pod, container, reported):
            return
        check_can_start(pod, container, is_new=True)


def _has_started(session: Session, pod: Object, container: str, reported: set[str]) -> bool:
    state = container_status(pod, container).get("state") or {}
    why = (state.get("waiting") or {}).get("message") or ""
    if why and why not in reported and not session.flags.quiet:
        session.warn(f"Warning: container {container}: {why}")
        reported.add(why)
    return "running" in state or has_exited(pod, container)


COMMAND = Command(
    usage="(POD | TYPE/NAME) --image=IMAGE [flags] [-- COMMAND [ARGUMENT...]]",
    help="Start a container for debugging: in a running pod, in a copy of a pod, or on a node.",
    run=_debug,
    flags=(
        Flag("image", "The image of the new container."),
        CONTAINER,
        FILENAME,
        STDIN,
        TTY,
        QUIET,
        Flag("attach", "Connect to the container when it runs. The default with -i.", default=False),
        Flag("target", "The container whose processes the new one shall see."),
        Flag("profile", f"The rights of the container: {', '.join(PROFILES)}.", "general"),
        Flag("custom", "A JSON or YAML file with fields of a container, which are added to the profile."),
        Flag("arguments-only", "What follows -- are arguments, not a command.", default=False),
        Flag("env", "Environment variables, as NAME=VALUE.", default=(), commas=True),
        Flag("image-pull-policy", "Always, IfNotPresent or Never."),
        Flag("copy-to", "Change a copy of the pod with this name, not the pod itself."),
        Flag("replace", "Delete the pod after it has been copied.", default=False),
        Flag("same-node", "Run the copy on the node of the pod.", default=False),
        Flag("set-image", "New images for containers of the copy, as CONTAINER=IMAGE.", default=(), commas=True),
        Flag("share-processes", "The containers of the copy see each other's processes.", default=True),
        *(Flag(f"keep-{name}", f"Keep the pod's {name} in the copy.", name == "init-containers") for name in _KEEP),
    ),
)
