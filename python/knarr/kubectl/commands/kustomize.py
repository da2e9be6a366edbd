"""kubectl kustomize"""

import sys

from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.resource.kustomize import build_kustomization
from knarr.kubectl.session import Session

_FLAGS = (
    Flag("output", "Write to this file or directory.", short="o"),
    Flag("load-restrictor", "LoadRestrictionsNone: allow files outside the kustomization's directory."),
    Flag("enable-helm", "Allow the generator for Helm charts.", default=False),
    Flag("helm-command", "The program that renders Helm charts."),
    Flag("helm-api-versions", "The API versions that charts see.", default=()),
    Flag("helm-kube-version", "The version of Kubernetes that charts see."),
    Flag("helm-debug", "Print Helm's debug output.", default=False),
    Flag("enable-alpha-plugins", "Allow kustomize's plugins.", default=False),
    Flag("env", "An environment variable for functions.", default=(), short="e"),
    Flag("mount", "A mount for functions in containers.", default=()),
    Flag("network", "Give functions network access.", default=False),
    Flag("network-name", "The Docker network for functions."),
    Flag("as-current-user", "Run functions in containers as the current user.", default=False),
)


def _kustomize(_session: Session, line: Line) -> None:
    if len(line.words) > 1:
        raise CommandError("specify one path to kustomization.yaml")
    names = {flag.name for flag in _FLAGS}
    options = [f"--{name}={value}" for name, value in line.flags.typed if name in names]
    sys.stdout.buffer.write(build_kustomization(line.words[0] if line.words else ".", options))


COMMAND = Command(
    usage="[DIRECTORY] [flags]",
    help="Print the objects of a kustomization. This and -k need the program kustomize.",
    run=_kustomize,
    flags=_FLAGS,
)
