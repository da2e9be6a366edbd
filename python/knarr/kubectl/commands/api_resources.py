"""kubectl api-resources"""

from typing import Final

from knarr.client.discovery import ServedResource
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import ENCODINGS, NO_HEADERS, encode, unknown_format_error
from knarr.kubectl.printers.tabwriter import Table
from knarr.kubectl.session import Session

_FORMATS: Final = ("name", "wide", *ENCODINGS)
_HEAD: Final = ["NAME", "SHORTNAMES", "APIVERSION", "NAMESPACED", "KIND"]


def _list_api_resources(session: Session, line: Line) -> None:
    flags = line.flags
    if line.words:
        raise line.usage_error(f"unexpected arguments: [{' '.join(line.words)}]")
    if flags.sort_by not in ("", "name", "kind"):
        raise CommandError("--sort-by accepts only name or kind")
    if flags.output and flags.output not in _FORMATS:
        raise unknown_format_error(flags.output, _FORMATS)
    found = [each for each in session.served if each.preferred and each.verbs and _matches_filters(each, flags)]
    found.sort(key=lambda each: (_primary_sort_key(each, flags.sort_by), each.resource.plural))
    if flags.output == "name":
        session.say("".join(f"{each.resource.group_resource}\n" for each in found), end="")
        return
    if flags.output in ENCODINGS:
        resources = list(map(_to_api_resource, found))
        listed = {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "", "resources": resources}
        session.write(encode(listed, flags.output, sort=False))
        return
    wide = flags.output == "wide"
    rows = [] if flags.no_headers else [_HEAD + (["VERBS", "CATEGORIES"] if wide else [])]
    session.say(Table().lines(rows + [_table_row(each, wide=wide) for each in found]), end="")


def _matches_filters(each: ServedResource, flags: Flags) -> bool:
    resource = each.resource
    return (
        (not flags.is_given("api-group") or flags.api_group == resource.group)
        and (not flags.is_given("namespaced") or flags.namespaced == resource.namespaced)
        and set(flags.verbs) <= set(each.verbs)
        and set(flags.categories) <= set(each.categories)
    )


def _primary_sort_key(each: ServedResource, sort_by: str) -> str:
    return {"name": each.resource.plural, "kind": each.resource.kind}.get(sort_by, each.resource.group)


def _to_api_resource(each: ServedResource) -> dict[str, object]:
    resource = each.resource
    names = {"name": resource.plural, "singularName": each.singular, "namespaced": resource.namespaced}
    group = {"group": resource.group} if resource.group else {}
    lists = {"verbs": each.verbs, "shortNames": each.short_names, "categories": each.categories}
    kind = {"version": resource.version, "kind": resource.kind}
    return {**names, **group, **kind, **{name: list(values) for name, values in lists.items() if values}}


def _table_row(each: ServedResource, *, wide: bool) -> list[str]:
    resource = each.resource
    scope = str(resource.namespaced).lower()
    cells = [resource.plural, ",".join(each.short_names), resource.api_version, scope, resource.kind]
    return cells + ([",".join(each.verbs), ",".join(each.categories)] if wide else [])


COMMAND = Command(
    usage="[--api-group GROUP] [--namespaced=BOOL] [-o FORMAT] [flags]",
    help="List the kinds that the server has.",
    run=_list_api_resources,
    flags=(
        Flag("output", "wide: with verbs and categories; name: names only; json; yaml; kyaml.", short="o"),
        Flag("api-group", "Only kinds of this group; '' is the group of pods."),
        Flag("namespaced", "Only kinds whose objects are in a namespace; false: the others.", default=True),
        Flag("verbs", "Only kinds with all of these verbs.", default=(), commas=True),
        Flag("categories", "Only kinds in all of these categories.", default=(), commas=True),
        Flag("sort-by", "name or kind, instead of the group."),
        NO_HEADERS,
        Flag("show-managed-fields", "Has no effect: the list has none.", default=False),
        Flag("cached", "Allow an old list. There is none, so the server is always asked.", default=False),
    ),
)
