"""Computes the candidates for shell completion. The scripts of `completion` request them like this:

    kubectl __complete get po           ->  pods, podtemplates, ...
    kubectl __complete get pods -n ''   ->  the names of all namespaces

Each line of the answer is a candidate, a tab, and a description. The last line is `:4`, or `:0` if a file name may
follow, too. This is the protocol of spf13/cobra, so kubectl's own completion scripts understand the answer as well.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.kubeconfig import ConfigError
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line, parse
from knarr.kubectl.session import GLOBAL, Place, Session

Candidates = Iterable[tuple[str, str]]

_TIMEOUT: Final = "5s"
_METADATA: Final = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json"
_FORMATS: Final = ["json", "yaml", "kyaml", "name", "wide", "jsonpath=", "go-template=", "custom-columns="]
_FILE_FLAGS: Final = (
    "filename",
    "kubeconfig",
    "kuberc",
    "kustomize",
    "custom",
    "from-file",
    "from-env-file",
    "certificate-authority",
    "client-certificate",
    "client-key",
    "patch-file",
)
#: The kind of object that each command takes; "" if the first argument names the kind.
_KIND_BY_COMMAND: Final = {
    **dict.fromkeys(("annotate", "apply edit-last-applied", "apply view-last-applied", "autoscale", "delete"), ""),
    **dict.fromkeys(("describe", "edit", "expose", "get", "label", "patch", "scale", "taint", "wait"), ""),
    **dict.fromkeys((f"rollout {name}" for name in ("history", "pause", "restart", "resume", "status", "undo")), ""),
    **dict.fromkeys((f"set {name}" for name in ("env", "image", "resources", "selector", "serviceaccount")), ""),
    **dict.fromkeys(("attach", "cp", "debug", "exec", "logs", "port-forward", "top pod"), "pods"),
    **dict.fromkeys(("cordon", "drain", "top node", "uncordon"), "nodes"),
    **dict.fromkeys(("certificate approve", "certificate deny"), "certificatesigningrequests"),
    "create token": "serviceaccounts",
}
#: Maps each `config` command to a section of the kubeconfig. The command's arguments name entries of that section.
_SECTION_BY_COMMAND: Final = {
    **dict.fromkeys(("delete-context", "get-contexts", "rename-context", "set-context", "use-context"), "contexts"),
    **dict.fromkeys(("delete-cluster", "set-cluster"), "clusters"),
    **dict.fromkeys(("delete-user", "set-credentials"), "users"),
}


def complete(
    words: Sequence[str], path: Sequence[str], flags: Sequence[Flag], new_session: Callable[[Line], Session]
) -> tuple[list[tuple[str, str]], bool]:
    """Return the candidates for the last of `words` in the command `path`, and whether a file name may follow."""
    *before, current = words
    flags = [*flags, *(each for each in GLOBAL if all(own.name != each.name for own in flags))]
    flag, prefix = _pending_flag(flags, before, current)
    if flag is None and current.startswith("-") and "--" not in before:
        return [(f"--{each.name}", each.help) for each in flags if f"--{each.name}".startswith(current)], False
    if flag is not None and flag.name in _FILE_FLAGS:
        return [], True
    try:
        line = parse(flags, before[:-1] if flag and not prefix else before, command="")
        if not line.flags.is_given("request-timeout"):
            line.flags.set(next(each for each in GLOBAL if each.name == "request-timeout"), _TIMEOUT)
        session = new_session(line)
        partial = current.removeprefix(prefix)
        found = (
            _complete_flag_value(session, flag, line)
            if flag
            else _complete_argument(session, " ".join(path), line, partial)
        )
        return [(prefix + word, about) for word, about in found if word.startswith(partial)], path in ([], ["cp"])
    except ApiError, CommandError, ConfigError, OSError:
        return [], False


def complete_objects(session: Session, kind: str, words: Sequence[str], current: str) -> list[tuple[str, str]]:
    """Return the names that begin with `current`. knarr's own commands use this for their completion.

    kind: a resource, a section of the kubeconfig, or "" if the arguments name the kind, as they do for `get`.
    words: the arguments so far.
    """
    try:
        if kind in _SECTION_BY_COMMAND.values():
            candidates = _complete_config_entries(session, kind)
        elif kind:
            candidates = _complete_names(session, kind)
        else:
            candidates = _complete_argument(session, "get", Line(session.flags, list(words)), current)
        return [(word, about) for word, about in candidates if word.startswith(current)]
    except ApiError, CommandError, ConfigError, OSError:
        return []


def _pending_flag(flags: Sequence[Flag], before: Sequence[str], current: str) -> tuple[Flag | None, str]:
    """The flag whose value is being typed, and the value's prefix in the current word: `--flag=` or ""."""
    name, equals, _ = current.partition("=")
    if equals and name.startswith("--"):
        return next((flag for flag in flags if f"--{flag.name}" == name), None), f"{name}="
    last = before[-1] if before and "--" not in before else ""
    names = ((flag, (f"--{flag.name}", f"-{flag.short}")) for flag in flags if not flag.value_is_optional)
    return next((flag for flag, both in names if last in both and last != "-"), None), ""


def _complete_flag_value(session: Session, flag: Flag, line: Line) -> Candidates:
    match flag.name:
        case "namespace" | "namespaces":
            return _complete_names(session, "namespaces")
        case "context" | "cluster" | "user":
            return _complete_config_entries(session, f"{flag.name}s")
        case "output":
            return [(name, "") for name in _FORMATS]
        case "container" if line.words:
            pod = line.words[0].removeprefix("pod/").removeprefix("pods/")
            spec = session.get(Place(session.kind("pods"), session.namespace, pod).path())["spec"]
            return [(each["name"], each["image"]) for each in [*spec.get("initContainers", []), *spec["containers"]]]
    return []


def _complete_argument(session: Session, command: str, line: Line, current: str) -> Candidates:
    group, _, name = command.partition(" ")
    if group == "config" and name in _SECTION_BY_COMMAND:
        return [] if line.words else _complete_config_entries(session, _SECTION_BY_COMMAND[name])
    if command == "completion":
        return [] if line.words else [(shell, "") for shell in ("bash", "fish", "powershell", "zsh")]
    if command == "explain":
        return [] if line.words else _complete_kinds(session)
    if command not in _KIND_BY_COMMAND:
        return []
    kind, slash, _ = current.partition("/")
    if slash:
        return ((f"{kind}/{word}", about) for word, about in _complete_names(session, kind))
    if _KIND_BY_COMMAND[command]:
        return _complete_names(session, _KIND_BY_COMMAND[command])
    if not line.words:
        return _complete_kinds(session)
    return [] if "/" in line.words[0] else _complete_names(session, line.words[0], known=line.words[1:])


def _complete_kinds(session: Session) -> Iterator[tuple[str, str]]:
    for each in session.served:
        if each.preferred and "get" in each.verbs:
            yield each.resource.group_resource, each.resource.kind


def _complete_names(session: Session, kind: str, known: Sequence[str] = ()) -> Iterator[tuple[str, str]]:
    """The names of a kind's objects, except those already on the command line (`known`)."""
    served = session.kind(kind)
    place = Place(served, session.namespace if served.resource.namespaced else "")
    for item in session.get(place.path(), accept=_METADATA)["items"] or []:
        if item["metadata"]["name"] not in known:
            yield item["metadata"]["name"], ""


def _complete_config_entries(session: Session, section: str) -> Candidates:
    return [(name, "") for name in sorted(Kubeconfigs(session).sections[section])]


def format_candidates(found: Candidates, *, files: bool) -> str:
    lines = [f"{word}\t{about}" if about else word for word, about in found]
    return "\n".join([*lines, ":0" if files else ":4"])
