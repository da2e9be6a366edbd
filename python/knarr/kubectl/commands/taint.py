"""kubectl taint: keeps pods away from nodes."""

from copy import deepcopy
from dataclasses import replace

from knarr.client.errors import InputError
from knarr.client.taints import parse_taint, taint_matches
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import typed_printer
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, name_of, result_printer
from knarr.kubectl.resource.builder import ALL, SELECTOR, Item, for_each_object
from knarr.kubectl.resource.mutation import VALIDATE, field_manager_flag, mutation_params
from knarr.kubectl.resource.update import strategic_diff
from knarr.kubectl.session import Object, Session


def _taint(session: Session, line: Line) -> None:
    flags = line.flags
    resources, words = _split_arguments(line.words)
    try:
        wanted, removed = parse_taints(words)
    except CommandError as error:
        raise line.usage_error(str(error)) from None
    kind = session.kind(resources[0])
    if kind.resource.kind != "Node":
        raise CommandError(f"invalid resource type {resources[0].lower()}, only node types are supported")
    _validate_arguments(flags, resources, wanted, removed)
    how = dry_run_mode(flags)

    def taint(item: Item) -> None:
        before, name = item.object, item.place.name
        known = before["spec"].get("taints") or []
        if not flags.overwrite and (both := [each["key"] for each in wanted if _has_matching_taint(known, each)]):
            why = f"already has {','.join(both)} taint(s) with same effect(s) and --overwrite is false"
            raise CommandError(f"node {name} {why}")
        after = deepcopy(before)
        done, after["spec"]["taints"] = apply_taints(known, wanted, removed, overwrite=flags.overwrite)
        if how != "client":
            after = session.patch(item.place.path(), "strategic", strategic_diff(before, after), mutation_params(flags))
        _print_result(session, after, done)

    names = [] if flags.all or flags.selector else resources[1:]
    for_each_object(session, replace(line, words=["node", *names]), taint)


def _print_result(session: Session, node: Object, done: str) -> None:
    """Print the result. Unlike other commands, `taint` does not mention a dry run."""
    flags = session.flags
    if flags.output or flags.template:
        show = result_printer if dry_run_mode(flags) == "client" else typed_printer
        show(session, done)(node)
    else:
        session.say(f"{name_of(node)} {done}")


def _split_arguments(words: list[str]) -> tuple[list[str], list[str]]:
    """Split the arguments into node names and taints."""
    is_taint = ["=" in word or ":" in word or word.endswith("-") for word in words]
    first = is_taint.index(True) if True in is_taint else len(words)
    if not all(is_taint[first:]):
        invalid = words[first + is_taint[first:].index(False)]
        raise CommandError(f"all resources must be specified before taint changes: {invalid}")
    if not first:
        raise CommandError("one or more resources must be specified as <resource> <name>")
    if first == len(words):
        raise CommandError("at least one taint update is required")
    return words[:first], words[first:]


def _validate_arguments(flags: Flags, resources: list[str], wanted: list[Object], removed: list[Object]) -> None:
    conflicts = [
        f"{taint['key']}={taint.get('effect', '')}"
        for new in wanted
        for taint in removed
        if taint["key"] == new["key"] and taint.get("effect", new["effect"]) == new["effect"]
    ]
    if conflicts:
        why = "can not both modify and remove the following taint(s) in the same command"
        raise CommandError(f"{why}: {', '.join(conflicts)}")
    if flags.all and flags.selector:
        raise CommandError("setting 'all' parameter with a non empty selector is prohibited")
    if not flags.all and not flags.selector and len(resources) < 2:
        raise CommandError("at least one resource name must be specified since 'all' parameter is not set")


def parse_taints(words: list[str]) -> tuple[list[Object], list[Object]]:
    """The taints to set (`key=value:NoSchedule`) and to remove (`key:NoSchedule-`, or `key-` for all effects). Raises
    CommandError."""
    wanted: list[Object] = []
    removed = []
    for word in words:
        try:
            taint = parse_taint(word.removesuffix("-"))
        except InputError as error:
            raise CommandError(str(error)) from None
        if word.endswith("-"):
            removed.append({key: value for key, value in taint.items() if key != "value"})
            continue
        if "effect" not in taint:
            raise CommandError(f"invalid taint spec: {word}")
        if _has_matching_taint(wanted, taint):
            shown = f"{{{taint['key']} {taint.get('value', '')} {taint['effect']} <nil>}}"
            raise CommandError(f"duplicated taints with the same key and effect: {shown}")
        wanted.append(taint)
    return wanted, removed


def apply_taints(
    known: list[Object], wanted: list[Object], removed: list[Object], *, overwrite: bool
) -> tuple[str, list[Object]]:
    """Add and remove taints. Returns the operation's name for the output, and the node's new taints.

    Raises an error for each taint that should be removed but is not on the node.
    """
    taints = wanted + [taint for taint in known if not _has_matching_taint(wanted, taint)]
    added = len(taints) != len(known)
    errors: list[Exception] = []
    deleted = False
    for each in removed:
        kept = [taint for taint in taints if not taint_matches(each, taint)]
        deleted = len(kept) != len(taints)
        if not deleted:
            name = ":".join(filter(None, (each["key"], each.get("effect"))))
            errors.append(CommandError(f'taint "{name}" not found'))
        taints = kept
    raise_all(errors)
    if (added and deleted) or overwrite:
        return "modified", taints
    return "tainted" if added else "untainted", taints


def _has_matching_taint(taints: list[Object], wanted: Object) -> bool:
    return any(taint_matches(wanted, taint) for taint in taints)


COMMAND = Command(
    usage="node NAME... KEY[=VALUE]:EFFECT... [KEY[:EFFECT]-...] [flags]",
    help="Keep pods away from nodes, unless they tolerate it. The effects are NoSchedule, PreferNoSchedule, NoExecute.",
    run=_taint,
    flags=(
        *PRINT,
        ALL,
        SELECTOR,
        DRY_RUN,
        VALIDATE,
        field_manager_flag("kubectl-taint"),
        Flag("overwrite", "Taints that exist may get another value.", default=False),
    ),
)
