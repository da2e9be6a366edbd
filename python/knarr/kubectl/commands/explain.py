"""kubectl explain: what a field of a kind is for."""

from typing import Final

from knarr.client.discovery import ServedResource
from knarr.client.errors import NotFound
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, Exit
from knarr.kubectl.explain.openapi_v3 import Explainer, find_kind_schema
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import Session
lazy from knarr.kubectl.explain.openapi_v2 import V2Explainer

_OPENAPI_V2_FORMAT: Final = "plaintext-openapiv2"


def _explain(session: Session, line: Line) -> None:
    flags = line.flags
    if not line.words:
        listing = f'Use "{session.program} api-resources" for a complete list of supported resources.'
        raise CommandError(f"You must specify the type of resource to explain. {listing}\n")
    if len(line.words) > 1:
        raise CommandError("We accept only this format: explain RESOURCE\n")
    if flags.max_depth > 0 and not flags.recursive:
        raise CommandError("--max-depth requires --recursive")
    if flags.max_depth < 0:
        raise CommandError("--max-depth must be non-negative")
    if flags.output not in ("plaintext", _OPENAPI_V2_FORMAT):
        raise CommandError(f"unrecognized format: {flags.output}")
    served, path = _parse_field_path(session, line.words[0].removesuffix("."))
    group, version, kind = served.resource.group, served.resource.version, served.resource.kind
    if flags.api_version:
        group, _, version = flags.api_version.rpartition("/")
    if flags.output == _OPENAPI_V2_FORMAT:
        old = V2Explainer(session.get("/openapi/v2"), recursive=flags.recursive, max_depth=flags.max_depth)
        session.say(old.text(group, version, kind, path), end="")
        return
    wanted = f"{group}/{version}, Resource={served.resource.plural}"
    try:
        document = session.get(f"/openapi/v3/apis/{group}/{version}" if group else f"/openapi/v3/api/{version}")
    except NotFound:
        raise CommandError(f'couldn\'t find resource for "{wanted}"') from None
    schema = find_kind_schema(document, group, version, kind)
    if schema is None:
        raise CommandError(f"GVR ({wanted}) not found in OpenAPI schema")
    session.say((f"GROUP:      {group}\n" if group else "") + f"KIND:       {kind}\nVERSION:    {version}\n")
    text = Explainer(document, recursive=flags.recursive, max_depth=flags.max_depth).text(schema, path)
    if not text:
        raise CommandError(f'field "{path[-1]}" does not exist')
    session.say(text)


def _parse_field_path(session: Session, text: str) -> tuple[ServedResource, list[str]]:
    """Split `pods.spec` or `deployments.apps.spec` into the resource and the field path."""
    word, *path = text.split(".")
    found = [each for each in session.served if word.lower() in each.names and each.preferred]
    if not found:
        session.warn(f'the server doesn\'t have a resource type "{word}"')
        raise Exit(1)
    for each in found:
        group = each.resource.group.split(".") if each.resource.group else []
        if group and word == each.resource.plural and path[: len(group)] == group:
            return each, path[len(group) :]
    return found[0], path


COMMAND = Command(
    usage="TYPE[.FIELD...] [--recursive] [--api-version VERSION]",
    help="Explain a kind, or one of its fields: pods.spec.containers.",
    run=_explain,
    flags=(
        Flag("recursive", "List the fields of all fields, without descriptions.", default=False, short="R"),
        Flag("max-depth", "With --recursive: how many levels to list. 0: all.", default=0),
        Flag("api-version", "The version to explain: apps/v1."),
        Flag(
            "output",
            "plaintext, or plaintext-openapiv2 as before kubectl 1.27.",
            default="plaintext",
            short="o",
        ),
    ),
)
