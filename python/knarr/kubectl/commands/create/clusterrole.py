"""kubectl create clusterrole: for resources, for URLs, or composed of other cluster roles."""

from knarr.client.resources import CLUSTER_ROLES
from knarr.kubectl.auth.rules import (
    ROLE,
    URL_VERBS,
    build_policy_rules,
    targets_from_flags,
    validate_verbs,
    verbs_from_flags,
)
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import CREATE, build_metadata, create_new, name_argument
from knarr.kubectl.session import Object, Session


def _create_cluster_role(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    fields = _aggregation_fields(flags) if flags.aggregation_rule else {"rules": _rules_from_flags(session, flags)}
    create_new(session, CLUSTER_ROLES, build_metadata(name), **fields)


def _aggregation_fields(flags: Flags) -> Object:
    if flags.non_resource_url or flags.verb or flags.resource or flags.resource_name:
        others = "nonResourceURLs, verbs, resources or resourceNames"
        raise CommandError(f"aggregation rule must be specified without {others}")
    labels = {}
    for pair in flags.aggregation_rule:
        key, equals, value = pair.partition("=")
        if not equals:
            raise CommandError(f"malformed pair, expect string=string: {pair}")
        labels[key.strip()] = value.strip()
    return {"rules": None, "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": labels}]}}


def _rules_from_flags(session: Session, flags: Flags) -> list[Object]:
    allowed, urls = verbs_from_flags(flags), list(dict.fromkeys(flags.non_resource_url))
    if not allowed:
        raise CommandError("at least one verb must be specified")
    if not flags.resource and not urls:
        raise CommandError("one of resource or nonResourceURL must be specified")
    wanted = targets_from_flags(session, flags)
    if wanted:
        validate_verbs(session, allowed, wanted)
    if urls:
        _check_urls(allowed, urls)
    resource_rules = build_policy_rules(allowed, wanted, flags.resource_name)
    return [*resource_rules, {"verbs": allowed, "nonResourceURLs": urls}] if urls else resource_rules


def _check_urls(allowed: list[str], urls: list[str]) -> None:
    for verb in allowed:
        if verb not in URL_VERBS:
            raise CommandError(f"invalid verb: '{verb}' for nonResourceURL")
    for url in urls:
        if url == "*":
            continue
        if not url.startswith("/"):
            raise CommandError("nonResourceURL should start with /")
        if "*" in url[:-1]:
            raise CommandError("nonResourceURL only supports wildcard matches when '*' is at the end")


COMMAND = Command(
    usage="NAME --verb=VERB... (--resource=RESOURCE... | --non-resource-url=PATH...) [flags]",
    help="Create a role for the whole cluster.",
    run=_create_cluster_role,
    flags=(
        *CREATE,
        *ROLE,
        Flag("non-resource-url", "A path that is no resource, such as /logs/*.", (), commas=True),
        Flag("aggregation-rule", "Compose the role of the cluster roles with this label: KEY=VALUE.", (), commas=True),
    ),
)
