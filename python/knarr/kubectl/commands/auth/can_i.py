"""kubectl auth can-i"""

from collections.abc import Collection
from typing import Final

from knarr.client.discovery import find_by_name
from knarr.kits.text.gofmt import format_value
from knarr.kubectl.auth.rules import URL_VERBS, VERBS
from knarr.kubectl.command import Command
from knarr.kubectl.describe.access import policy_rule_rows
from knarr.kubectl.errors import CommandError, Exit
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.tabwriter import Table
from knarr.kubectl.resource.builder import ALL_NAMESPACES
from knarr.kubectl.session import Object, Session

_VERSION: Final = "authorization.k8s.io/v1"
_HEAD: Final = ["Resources", "Non-Resource URLs", "Resource Names", "Verbs"]
_VERBS: Final = {*VERBS, "approve", "sign", "attest"} - {"proxy"}
_NOT_SERVED: Final = ("users", "groups")  # these resources exist for the verb `impersonate` only


def _can_i(session: Session, line: Line) -> None:
    flags = line.flags
    if flags.list:
        if line.words:
            raise CommandError("list option must be specified with no arguments")
        if flags.quiet or flags.all_namespaces or flags.subresource:
            others = "neither quiet, all-namespaces nor subresource options"
            raise CommandError(f"list option can't be specified with {others}")
        return _list_permissions(session)
    if len(line.words) != 2:
        raise CommandError(
            "you must specify two arguments: verb resource or verb resource/resourceName.\n"
            "See 'kubectl auth can-i -h' for help and examples."
        )
    if flags.no_headers:
        raise CommandError("--no-headers cannot be set without --list specified")
    verb, what = line.words
    if what.startswith("/"):
        if flags.subresource:
            raise CommandError("--subresource can not be used with NonResourceURL")
        _warn_if_unknown_verb(session, verb, URL_VERBS)
        spec: Object = {"nonResourceAttributes": {"verb": verb, "path": what}}
    else:
        spec = {"resourceAttributes": _resource_attributes(session, verb, what)}
    review = {"apiVersion": _VERSION, "kind": "SelfSubjectAccessReview", "spec": spec}
    status = session.ask("POST", f"/apis/{_VERSION}/selfsubjectaccessreviews", body=review)["status"]
    if not flags.quiet:
        reasons = [status[name] for name in ("reason", "evaluationError") if status.get(name)]
        session.say("yes" if status["allowed"] else " - ".join(["no", *reasons]))
    if not status["allowed"]:
        raise Exit(1)


def _resource_attributes(session: Session, verb: str, what: str) -> Object:
    flags = session.flags
    word, _, name = what.partition("/")
    attributes = {"verb": verb, "resource": word, "name": name, "subresource": flags.subresource}
    attributes |= {} if flags.all_namespaces else {"namespace": session.namespace}
    served = None if word == "*" else find_by_name(session.served, word)
    if served is not None:
        resource = served.resource
        attributes |= {"resource": resource.plural, "group": resource.group}
        if not resource.namespaced and not flags.all_namespaces:
            group = f" in group '{resource.group}'" if resource.group else ""
            session.warn(f"Warning: resource '{resource.plural}' is not namespace scoped{group}\n")
    elif word != "*" and word not in _NOT_SERVED:
        plural, _, group = word.lower().partition(".")
        where = f" in group '{group}'" if group else ""
        session.warn(f"Warning: the server doesn't have a resource type '{plural}'{where}\n")
    if not flags.all_namespaces:
        _warn_if_unknown_verb(session, verb, _VERBS)
    return {key: value for key, value in attributes.items() if value}


def _warn_if_unknown_verb(session: Session, verb: str, known: Collection[str]) -> None:
    if verb not in known:
        session.warn(f"Warning: verb '{verb}' is not a known verb\n")


def _list_permissions(session: Session) -> None:
    review = {"apiVersion": _VERSION, "kind": "SelfSubjectRulesReview", "spec": {"namespace": session.namespace}}
    status = session.ask("POST", f"/apis/{_VERSION}/selfsubjectrulesreviews", body=review)["status"]
    if status.get("incomplete"):
        session.warn(f"Warning: the list may be incomplete: {status.get('evaluationError') or ''}")
    found = policy_rule_rows([*(status.get("resourceRules") or []), *(status.get("nonResourceRules") or [])])
    cells = [[resources, *map(format_value, lists)] for resources, *lists in found]
    session.say(Table().lines(([] if session.flags.no_headers else [_HEAD]) + cells), end="")


COMMAND = Command(
    usage="VERB (TYPE[/NAME] | URL) | --list",
    help="Say whether the user may do something.",
    run=_can_i,
    flags=(
        ALL_NAMESPACES,
        Flag("list", "List everything that the user may do.", default=False),
        Flag("quiet", "Print nothing; the exit code is the answer.", default=False, short="q"),
        Flag("subresource", "The subresource: log, scale."),
        Flag("no-headers", "Print a list without its first line.", default=False),
    ),
)
