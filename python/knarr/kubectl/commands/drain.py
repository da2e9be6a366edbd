"""kubectl drain: moves all pods off nodes, for maintenance."""

import shlex
import sys

from knarr.client.drain import DrainOptions, check_pod, is_overdue, remove
from knarr.client.errors import ApiError
from knarr.client.stranded_pods import find_stranded
from knarr.kits.objects import namespaced_name
from knarr.kits.system.terminal import is_interactive
from knarr.kits.text.printing import echo
from knarr.kubectl.command import Command
from knarr.kubectl.drain.nodes import print_result, select_nodes, set_schedulability
from knarr.kubectl.errors import AggregateError, CommandError, join_messages
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN, dry_run_mode
from knarr.kubectl.resource.builder import SELECTOR, list_pages
from knarr.kubectl.session import Object, Place, Session
from knarr.values import selector_requirements


def _drain(session: Session, line: Line) -> None:
    flags = line.flags
    try:
        selector_requirements(flags.pod_selector)
    except ValueError:
        raise CommandError("--pod-selector=<pod_selector> must be a valid label selector") from None
    found = select_nodes(session, line)
    set_schedulability(session, found, unschedulable=True)
    failed: list[str] = []
    errors: list[Exception] = []
    for place, node, _ in found:
        if problems := _drain_node(session, place.name, flags, {each.place.name for each in found}):
            why = f"due to error: {_join_errors(problems)}, continuing command..."
            session.warn(f'error: unable to drain node "{place.name}" {why}')
            failed.append(place.name)
            errors += problems
        else:
            print_result(session, node, "drained")
    if failed:
        session.warn("\n ".join(["There are pending nodes to be drained:", *failed]))
        raise AggregateError(errors)


def _drain_node(session: Session, node: str, flags: Flags, drained: set[str]) -> list[Exception]:
    """Remove the pods of a node. Returns the errors. drained: all nodes of the command."""
    try:
        pods, warnings, errors = _select_pods(session, node, flags)
    except ApiError as error:
        return [error]
    if errors:
        return [CommandError(f"cannot delete {each}") for each in errors]
    if warnings:
        session.warn(f"Warning: {'; '.join(warnings)}")
    if _warn_of_stranded_pods(session, pods, drained) and dry_run_mode(flags) == "none" and is_interactive():
        echo("Evict them anyway? [y/N]: ", nl=False, err=True)
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            return [CommandError(f"cancelled. The node stays cordoned until `knarr uncordon {shlex.quote(node)}`")]
    if dry_run_mode(flags) == "client":
        for pod in pods:
            session.say(f"evicting pod {namespaced_name(pod)} (dry run)")
        return []

    async def remove_pods() -> list[Exception]:
        errors = remove(session.http, pods, _drain_options(flags), session.say, session.warn)
        return [CommandError(each) async for each in errors]

    failures = session.finish(remove_pods())
    if failures:
        pending, _, _ = _select_pods(session, node, flags)
        if pending:
            session.warn(f'There are pending pods in node "{node}" when an error occurred: {_join_errors(failures)}')
            session.warn("\n".join(f"pod/{pod['metadata']['name']}" for pod in pending))
    return failures


def _warn_of_stranded_pods(session: Session, pods: list[Object], drained: set[str]) -> bool:
    """Name the pods whose successors would stay Pending. Returns whether there are any."""
    if session.is_kubectl or session.is_rehearsal:
        return False
    stranded = session.finish(find_stranded(session.http, pods, drained))
    for obstacle, names in stranded.items():
        what = "cannot run elsewhere" if obstacle.is_certain else "may be unable to run elsewhere, which is not checked"
        session.warn(f"warning: {', '.join(names)} {what}: {obstacle.reason}")
        if obstacle.cure:
            session.warn(f"hint: move the data with `{obstacle.cure}`")
    return bool(stranded)


def _select_pods(session: Session, node: str, flags: Flags) -> tuple[list[Object], list[str], list[str]]:
    """The pods to remove, the warnings, and the errors. Raises ApiError."""
    query = {"fieldSelector": f"spec.nodeName={node}", "labelSelector": flags.pod_selector}
    lists = list_pages(session, Place(session.kind("pods")), flags, **query)
    options = _drain_options(flags)
    chosen = []
    warnings: dict[str, list[str]] = {}
    errors: dict[str, list[str]] = {}
    for pod in (pod for page in lists for pod in page["items"] or [] if not is_overdue(pod, options)):
        found = session.finish(check_pod(session.http, pod, options))
        chosen += [pod] if found.remove else []
        for text, messages in ((found.warning, warnings), (found.error, errors)):
            if text:
                messages.setdefault(text, []).append(namespaced_name(pod))
    return chosen, _format_messages(warnings), _format_messages(errors)


def _drain_options(flags: Flags) -> DrainOptions:
    return DrainOptions(
        force=flags.force,
        ignore_daemonsets=flags.ignore_daemonsets,
        delete_emptydir_data=flags.delete_emptydir_data,
        disable_eviction=flags.disable_eviction,
        grace_period=flags.grace_period if flags.grace_period >= 0 else None,
        timeout=flags.timeout,
        skip_wait_for_delete_timeout=flags.skip_wait_for_delete_timeout,
        dry_run=dry_run_mode(flags) == "server",
    )


def _format_messages(messages: dict[str, list[str]]) -> list[str]:
    return [f"{text}: {', '.join(pods)}" for text, pods in messages.items()]


def _join_errors(errors: list[Exception]) -> str:
    return join_messages(list(dict.fromkeys(map(str, errors))))


COMMAND = Command(
    usage="NODE... [flags]",
    help="Move all pods off nodes, for maintenance. New pods are kept away until `uncordon`.",
    run=_drain,
    flags=(
        SELECTOR,
        DRY_RUN,
        Flag("force", "Also delete pods that nobody will make anew.", default=False),
        Flag("ignore-daemonsets", "Leave the pods of DaemonSets where they are.", default=False),
        Flag("delete-emptydir-data", "Also delete pods whose emptyDir volumes will be lost.", default=False),
        Flag("grace-period", "How many seconds a pod has to stop. Negative: as the pod says.", default=-1),
        Flag("timeout", "How long to wait. 0: as long as it takes.", default=0.0),
        Flag("skip-wait-for-delete-timeout", "Ignore pods that are this many seconds overdue. 0: none.", default=0),
        Flag("chunk-size", "How many pods to request at once. 0: all.", default=500),
        Flag("pod-selector", "Only the pods with these labels."),
        Flag("disable-eviction", "Delete the pods, even if a PodDisruptionBudget forbids it.", default=False),
    ),
)
