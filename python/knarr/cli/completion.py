"""Shell completion for knarr's own commands: click knows their flags, and kubectl's code finds names in the cluster."""

from collections.abc import Sequence
from typing import Final

import click
from click.shell_completion import ShellComplete

from knarr.cli.global_flags import ConnectionOption, given_flags, open_session
from knarr.cli.root import root
from knarr.kubectl.completion import complete_objects, format_candidates

_CLAIMS: Final = "persistentvolumeclaims"
#: The kind of the objects that each command takes as arguments; "" if the user types the kind as an argument.
_KIND_BY_COMMAND: Final = {
    "why": "",
    "history": "",
    "undo": "",
    "tenant": "namespaces",
    **dict.fromkeys(("host remove", "member remove"), "nodes"),
    **dict.fromkeys((f"volume {name}" for name in ("backup", "cancel", "list", "move", "restore")), _CLAIMS),
}
#: The kind of object, or the section of the kubeconfig, that a flag's value names.
_KIND_BY_FLAG: Final = {
    "-n": "namespaces",
    "--namespace": "namespaces",
    "--context": "contexts",
    "--cluster": "clusters",
    "--node": "nodes",
}


def complete(words: Sequence[str], current: str) -> str | None:
    """The possible next words, in the format of kubectl's completion.

    None if the words name none of knarr's own commands.
    """
    flag, equals, _ = current.partition("=")
    if equals and flag.startswith("--"):
        before = list(words)
        prefix = f"{flag}="
    else:
        *before, flag = words
        prefix = ""
    contexts = _contexts(words)
    if len(contexts) == 1:
        return None
    command = " ".join(str(each.info_name) for each in contexts[1:])
    kind = "nodes" if (command, flag) == ("volume move", "--to") else _KIND_BY_FLAG.get(flag)
    if kind:
        names = _object_names(_contexts(before), kind, current.removeprefix(prefix))
        return format_candidates([(prefix + name, about) for name, about in names], files=False)
    if command in _KIND_BY_COMMAND and not current.startswith("-") and not _takes_value(contexts, flag):
        return format_candidates(_object_names(contexts, _KIND_BY_COMMAND[command], current), files=False)
    items = ShellComplete(root, {}, "knarr", "").get_completions(list(words), current)
    plain = [(item.value, (item.help or "").partition("\n")[0]) for item in items if item.type == "plain"]
    if current.startswith("-"):
        inherited = [each for context in contexts[:-1] for each in context.command.params]
        plain += [
            (each.opts[0], each.help or "")
            for each in inherited
            if isinstance(each, ConnectionOption) and each.opts[0].startswith(current)
        ]
    return format_candidates(plain, files=not plain)


def _contexts(words: Sequence[str]) -> list[click.Context]:
    """Parse the words without running anything. Returns the context of each command, beginning with the root."""
    contexts: list[click.Context] = []
    name = "knarr"
    command: click.Command | None = root
    rest = list(words)
    while command is not None:
        context = command.make_context(name, rest, contexts[-1] if contexts else None, resilient_parsing=True)
        contexts.append(context)
        rest = [*context._protected_args, *context.args]  # click has no public way to the subcommand's name
        if not rest or not isinstance(command, click.Group):
            break
        name = rest.pop(0)
        command = command.get_command(context, name)
    return contexts


def _takes_value(contexts: Sequence[click.Context], word: str) -> bool:
    options = (each for context in contexts for each in context.command.params if isinstance(each, click.Option))
    return any(word in each.opts and not each.is_flag for each in options)


def _object_names(contexts: Sequence[click.Context], kind: str, current: str) -> list[tuple[str, str]]:
    values = {name: value for context in contexts for name, value in context.params.items()}
    with contexts[-1].scope(cleanup=False):
        given_flags().insert(0, "--request-timeout=5s")
        try:
            session = open_session(values.get("namespace") or "")
        except click.UsageError:
            return []
    return complete_objects(session, kind, values.get("arguments") or (), current)
