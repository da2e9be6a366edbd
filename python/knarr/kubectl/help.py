"""The help of commands, with examples, and suggestions for a mistyped command."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag

#: The examples of each command. An example holds only the arguments that follow the command's name.
EXAMPLES: Final[Mapping[str, tuple[str, ...]]] = {
    "annotate": ("pod web owner=alice", "pod web owner-"),
    "api-resources": ("--namespaced=false", "--api-group=apps -o wide"),
    "apply": ("-f app.yaml", "-f manifests/ -R --server-side", "-k overlays/production"),
    "apply edit-last-applied": ("deployment/web",),
    "apply set-last-applied": ("-f app.yaml --create-annotation",),
    "apply view-last-applied": ("deployment/web -o json",),
    "attach": ("web -it",),
    "auth can-i": ("delete pods -n shop", "--list --as alice"),
    "auth reconcile": ("-f rbac.yaml --remove-extra-permissions",),
    "autoscale": ("deployment web --min=2 --max=10",),
    "certificate approve": ("alice",),
    "certificate deny": ("alice",),
    "cluster-info dump": ("-A --output-directory=dump",),
    "completion": ("bash",),
    "config rename-context": ("default production",),
    "config set": ("contexts.production.namespace shop",),
    "config set-cluster": ("production --server=https://10.0.0.1:6443 --certificate-authority=ca.crt --embed-certs",),
    "config set-context": ("--current --namespace=shop", "production --cluster=production --user=alice"),
    "config set-credentials": ("alice --client-certificate=alice.crt --client-key=alice.key",),
    "config unset": ("current-context",),
    "config use-context": ("production",),
    "config view": ("--minify --flatten",),
    "cordon": ("node-1",),
    "cp": ("web:/var/log/app.log app.log", "settings/ web:/etc/app -c main"),
    "create": ("-f app.yaml",),
    "create clusterrole": ("node-reader --verb=get,list --resource=nodes",),
    "create clusterrolebinding": ("admins --clusterrole=cluster-admin --group=ops",),
    "create configmap": ("settings --from-literal=mode=fast --from-file=app.conf",),
    "create cronjob": ("backup --image=busybox --schedule='0 3 * * *' -- date",),
    "create deployment": ("web --image=nginx --replicas=3", "web --image=nginx --dry-run=client -o yaml"),
    "create ingress": ("web --rule='shop.example.com/*=web:80,tls=site'",),
    "create job": ("backup-now --from=cronjob/backup",),
    "create namespace": ("shop",),
    "create poddisruptionbudget": ("web --selector=app=web --max-unavailable=1",),
    "create priorityclass": ("high --value=1000",),
    "create quota": ("limits --hard=pods=50,requests.cpu=10",),
    "create role": ("reader --verb=get,list --resource=pods,deployments",),
    "create rolebinding": ("readers --clusterrole=view --user=alice",),
    "create secret docker-registry": ("registry --from-file=.dockerconfigjson=config.json",),
    "create secret generic": ("login --from-env-file=.env",),
    "create secret tls": ("site --cert=tls.crt --key=tls.key",),
    "create service clusterip": ("web --tcp=80:8080",),
    "create service externalname": ("db --external-name=db.example.com",),
    "create service loadbalancer": ("web --tcp=443:8443",),
    "create service nodeport": ("web --tcp=80:8080 --node-port=30080",),
    "create serviceaccount": ("deployer",),
    "create token": ("deployer --duration=1h",),
    "debug": ("web -it --image=busybox",),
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
    "kuberc set": (
        "--section=defaults --command=get --option=output=wide",
        "--section=aliases --name=nodes --command=get --prependarg=nodes",
        "--section=credentialplugin --policy=Allowlist --allowlist-entry=command=kubelogin",
    ),
    "kustomize": ("overlays/production",),
    "label": ("node node-1 disk=ssd", "pods -l app=web tier=front --overwrite"),
    "logs": ("web --tail=20", "deployment/web --follow", "web -c main --previous"),
    "patch": ('deployment web -p \'{"spec": {"replicas": 3}}\'',),
    "port-forward": ("service/web 8080:80",),
    "proxy": ("--port=8080",),
    "replace": ("-f app.yaml",),
    "rollout history": ("deployment/web", "deployment/web --revision=2"),
    "rollout pause": ("deployment/web",),
    "rollout restart": ("deployment/web",),
    "rollout resume": ("deployment/web",),
    "rollout status": ("deployment/web --timeout=2m",),
    "rollout undo": ("deployment/web --to-revision=2",),
    "run": ("web --image=nginx", "shell -it --rm --restart=Never --image=busybox -- sh"),
    "scale": ("deployment/web --replicas=3",),
    "set env": ("deployment/web MODE=fast DEBUG-",),
    "set image": ("deployment/web nginx=nginx:1.27",),
    "set resources": ("deployment/web --requests=cpu=100m --limits=memory=256Mi",),
    "set selector": ("service/web app=web,track=stable",),
    "set serviceaccount": ("deployment/web deployer",),
    "set subject": ("rolebinding/readers --user=bob",),
    "taint": ("node node-1 dedicated=db:NoSchedule", "node node-1 dedicated-"),
    "top node": ("--sort-by=cpu",),
    "top pod": ("-A --sort-by=memory",),
    "uncordon": ("node-1",),
    "wait": ("deployment/web --for=condition=Available --timeout=2m", "pod/web --for=delete"),
}
#: The order in which kubectl suggests its commands.
KUBECTL_ORDER: Final = (
    *("create", "expose", "run", "set", "explain", "get", "edit", "delete", "rollout", "scale", "autoscale"),
    *("certificate", "cluster-info", "top", "cordon", "uncordon", "drain", "taint", "describe", "logs", "attach"),
    *("exec", "port-forward", "proxy", "cp", "auth", "debug", "events", "diff", "apply", "patch", "replace", "wait"),
    *("kustomize", "label", "annotate", "completion", "config", "plugin", "version", "api-versions", "api-resources"),
    *("options", "kuberc"),
)
_SYNONYMS: Final = {
    "list": "get",
    "ls": "get",
    "rm": "delete",
    "remove": "delete",
    "inspect": "describe",
    "stats": "top",
}
_DISTANCE_MAX: Final = 2


def format_help(path: Sequence[str], command: Command | None, subcommands: Mapping[str, str]) -> str:
    """Build the help of a command, or of the program if `command` is None. `path` starts with the program's name."""
    called = " ".join(path)
    parts = [command.help if command else "kubectl's commands, for any Kubernetes cluster."]
    if examples := EXAMPLES.get(" ".join(path[1:])):
        parts.append("\n".join(["Examples:", *(f"  {called} {example}" for example in examples)]))
    if subcommands:
        width = max(map(len, subcommands)) + 2
        parts.append("\n".join(["Commands:", *(f"  {name:<{width}}{about}" for name, about in subcommands.items())]))
    if command is not None and command.flags:
        parts.append("\n".join(["Flags:", *map(_format_flag, command.flags)]))
    parts.append(f"Usage:\n  {called} {command.usage if command else 'COMMAND'}")
    return "\n\n".join([*parts, f'Use "{path[0]} options" for the flags of all commands.'])


def _format_flag(flag: Flag) -> str:
    short = f"-{flag.short}, " if flag.short else "    "
    if isinstance(flag.default, float):
        default = f"{flag.default:g}s"
    else:
        default = str(flag.default).lower() if isinstance(flag.default, bool) else str(flag.default)
    return f"  {short}--{flag.name}\n        {flag.help}{'' if flag.default in ('', ()) else f' [default: {default}]'}"


def similar_commands(word: str, names: Iterable[str]) -> list[str]:
    """Suggest commands for a mistyped word, the closest match first. The rule is the same as in spf13/cobra."""
    word = word.lower()
    distances = {
        name: 0 if name.startswith(word) or _SYNONYMS.get(word) == name else _edit_distance(word, name)
        for name in names
    }
    return sorted(
        (name for name, distance in distances.items() if distance <= _DISTANCE_MAX), key=distances.__getitem__
    )


def _edit_distance(left: str, right: str) -> int:
    """The number of letters to insert, delete or replace."""
    row = list(range(len(right) + 1))
    for index, letter in enumerate(left, 1):
        above, row = row, [index]
        for column, other in enumerate(right):
            row.append(min(above[column] + (letter != other), above[column + 1] + 1, row[column] + 1))
    return row[-1]
