"""The help of commands, with examples, and suggestions for a mistyped command."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag

#: Command lines by command, without the program and the command.
EXAMPLES: Final[Mapping[str, tuple[str, ...]]] = {
    "annotate": ("pod web owner=alice", "pod web owner-"),
    "api-resources": ("--namespaced=false", "--api-group=apps -o wide"),
    "apply": ("-f app.yaml", "-f manifests/ -R --server-side", "-k overlays/production"),
    "attach": ("web -it",),
    "auth can-i": ("delete pods -n shop", "--list --as alice"),
    "autoscale": ("deployment web --min=2 --max=10",),
    "config use-context": ("production",),
    "cp": ("web:/var/log/app.log app.log", "settings/ web:/etc/app -c main"),
    "create": ("-f app.yaml",),
    "create configmap": ("settings --from-literal=mode=fast --from-file=app.conf",),
    "create deployment": ("web --image=nginx --replicas=3", "web --image=nginx --dry-run=client -o yaml"),
    "create job": ("backup-now --from=cronjob/backup",),
    "create rolebinding": ("readers --clusterrole=view --user=alice",),
    "create secret generic": ("login --from-env-file=.env",),
    "debug": ("web -it --image=busybox --profile=general",),
    "delete": ("pod web", "-f app.yaml", "pods -l app=web --wait=false"),
    "describe": ("pod web", "nodes"),
    "diff": ("-f app.yaml",),
    "drain": ("node-1 --ignore-daemonsets --delete-emptydir-data",),
    "edit": ("deployment web",),
    "events": ("--for pod/web --watch",),
    "exec": ("web -- ls /", "deployment/web -it -- sh"),
    "explain": ("pod.spec.containers",),
    "expose": ("deployment web --port=80 --target-port=8080",),
    "get": (
        "pods -o wide",
        "pods -A -l app=web --watch",
        "deployment web -o yaml",
        "pods -o custom-columns=NAME:.metadata.name,NODE:.spec.nodeName",
        "pod web -o jsonpath='{.status.podIP}'",
    ),
    "kustomize": ("overlays/production",),
    "label": ("node node-1 disk=ssd", "pods -l app=web tier=front --overwrite"),
    "logs": ("web --tail=20", "deployment/web --follow", "web -c main --previous"),
    "patch": ("""deployment web -p '{"spec": {"replicas": 3}}'""",),
    "port-forward": ("service/web 8080:80",),
    "replace": ("-f app.yaml",),
    "rollout restart": ("deployment/web",),
    "rollout status": ("deployment/web --timeout=2m",),
    "rollout undo": ("deployment/web --to-revision=2",),
    "run": ("web --image=nginx", "shell -it --rm --restart=Never --image=busybox -- sh"),
    "scale": ("deployment/web --replicas=3",),
    "set env": ("deployment/web MODE=fast DEBUG-",),
    "set image": ("deployment/web nginx=nginx:1.27",),
    "taint": ("node node-1 dedicated=db:NoSchedule", "node node-1 dedicated-"),
    "top pod": ("-A --sort-by=memory",),
    "wait": ("deployment/web --for=condition=Available --timeout=2m", "pod/web --for=delete"),
}
_SYNONYMS: Final = {"list": "get", "ps": "get", "rm": "delete"}
_DISTANCE_MAX: Final = 2


def explain(path: Sequence[str], command: Command | None, subcommands: Mapping[str, str]) -> str:
    """path: the program and the command's words. command None: the help of the program."""
    called = " ".join(path)
    parts = [command.help if command else "kubectl's commands, for any Kubernetes cluster."]
    if examples := EXAMPLES.get(" ".join(path[1:])):
        parts.append("\n".join(["Examples:", *(f"  {called} {example}" for example in examples)]))
    if subcommands:
        parts.append("\n".join(["Commands:", *(f"  {name:<16}{about}" for name, about in subcommands.items())]))
    if command is not None and command.flags:
        parts.append("\n".join(["Flags:", *map(_flag, command.flags)]))
    parts.append(f"Usage:\n  {called} {command.usage if command else 'COMMAND'}")
    return "\n\n".join([*parts, f'Use "{path[0]} options" for the flags of all commands.'])


def _flag(flag: Flag) -> str:
    short = f"-{flag.short}, " if flag.short else "    "
    if isinstance(flag.default, float):
        default = f"{flag.default:g}s"
    else:
        default = str(flag.default).lower() if isinstance(flag.default, bool) else str(flag.default)
    return f"  {short}--{flag.name}\n        {flag.help}{'' if flag.default in ('', ()) else f' [default: {default}]'}"


def suggestions(word: str, names: Iterable[str]) -> list[str]:
    """The commands that a word may have meant, the nearest first. The rule is that of spf13/cobra."""
    word = word.lower()
    distances = {
        name: 0 if name.startswith(word) or _SYNONYMS.get(word) == name else _distance(word, name) for name in names
    }
    return sorted(
        (name for name, distance in distances.items() if distance <= _DISTANCE_MAX), key=distances.__getitem__
    )


def _distance(left: str, right: str) -> int:
    """The number of letters to insert, delete or replace."""
    row = list(range(len(right) + 1))
    for index, letter in enumerate(left, 1):
        above, row = row, [index]
        for column, other in enumerate(right):
            row.append(min(above[column] + (letter != other), above[column + 1] + 1, row[column] + 1))
    return row[-1]
