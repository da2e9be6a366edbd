"""The handlers of the routes in routes/history.py. docs/reference/history-api.md describes the requests."""

import json
from typing import Final

from knarr import _core, codec
from knarr.apiserver.context import RouteContext
from knarr.apiserver.history import past
from knarr.apiserver.history.access import NAMESPACES, Access, Right, Sources, Start
from knarr.apiserver.history.coverage import describe_coverage, inexactness
from knarr.apiserver.history.handover import find_handover
from knarr.apiserver.history.pages import encode_page, read_page
from knarr.apiserver.history.query import check_names, parse_query, whole_number
from knarr.apiserver.history.secrets import SECRETS, blank_values
from knarr.apiserver.history.turns import Turns
from knarr.apiserver.http import JSON, Request, Response, User, answer, wants_table
from knarr.apiserver.local import ANY_REVISION
from knarr.errors import Conflict, NotFound, StatusError
from knarr.kits import clock
from knarr.kits.objects import Object, name_of, resource_version_of
from knarr.kits.text.timestamps import format_time, seconds_or_zero
from knarr.kits.text.wording import format_names

_TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io"
_LEASES: Final = ("coordination.k8s.io", "leases")
_turns = Turns()


def list_changes(context: RouteContext, request: Request) -> Response:
    history = context.history.require()
    query = parse_query(request.query)
    with _turns.take(request.user):
        is_stale = not history.sync()
        access = access_of(context, history, request.user)
        page = read_page(history, access, query)
        state = history.state()
        coverage = describe_coverage(state, access.visible_gaps(state["gaps"], query.home)) | {"stale": is_stale}
        return Response(200, encode_page(page, coverage, query.shows_secrets), headers={"cache-control": "no-store"})


def read_past(context: RouteContext, request: Request, target: past.Target) -> Response:
    history = context.history.require()
    if request.query.get("watch", "false").lower() not in ("false", "0"):
        raise past.no_watches()
    with _turns.take(request.user):
        is_stale = not history.sync()
        access = access_of(context, history, request.user)
        first = access.require(target.home, target.required_right)
        past.check_kind(target, context.registry.kinds)
        moment = past.find_moment(history, request.params["when"], clock.now().timestamp(), is_stale)
        if moment.revision < first:
            raise _before_start_error(target.home, access.start(target.home))
        response = _read_objects(history, request, target, moment)
    state = history.state()  # Read the state last, because the read may have found damage.
    warnings = inexactness(state, access.visible_gaps(state["gaps"], target.home or None), moment.revision, is_stale)
    if erased := history.erased_after(moment.revision, target.group, target.resource, target.namespace, target.name):
        names = format_names(erased)
        warnings.append(f"the history of {names} was erased later, so you see the state after that, or nothing")
    if (target.group, target.resource) == SECRETS:
        warnings.append("the values of Secrets are blank in the past")
    if (target.group, target.resource) == _LEASES:
        warnings.append("Leases are not recorded, so the past has none")
    headers = {"warning": f"299 - {json.dumps('; '.join(warnings))}"} if warnings else {}
    return Response(response.code, response.body, response.content_type, headers)


def _before_start_error(namespace: str, start: Start | None) -> StatusError:
    event = "handed over" if start and start.is_handover else "created"
    when = f", at {format_time(start.time)}" if start else ""
    return StatusError.bad_request(f"the namespace {namespace} was {event} later{when}")


def _read_objects(history: _core.History, request: Request, target: past.Target, moment: past.Moment) -> Response:
    is_secret = (target.group, target.resource) == SECRETS
    accept = request.headers.get("accept", JSON)
    if is_secret:  # Ask for JSON. The response is later encoded as the client wants.
        accept = _TABLE if wants_table(request) else JSON
    try:
        code, content_type, body = history.read_past(*moment, *target, dict(request.query), accept)
    except KeyError:
        raise past.no_such_path() from None
    except ValueError as error:
        raise StatusError.bad_request(str(error)) from None
    except OSError as error:
        raise StatusError.unavailable(f"the past cannot be read: {error}") from None
    if not is_secret:
        return Response(code, body, content_type)
    document = codec.json_loads(body)
    blank_values(document)
    return answer(request, document, code, protobuf=False)


def require_own_master(context: RouteContext, request: Request) -> None:
    """Raises StatusError unless a request comes from a master of this group. No RBAC role is enough."""
    if "system:masters" not in request.user.groups:
        raise StatusError.forbidden("", "", "", f"{request.user.name} is not a master")
    if request.query.get("cluster") != context.store.members()[0]:
        raise Conflict("this master belongs to another group, whose revisions differ")


def export(context: RouteContext, request: Request) -> Response:
    """Send another master the oldest piece of a range of revisions. Responds with 204 if there is no such piece."""
    check_names(request.query, ("cluster", "after", "upto", "since"))
    after, upto, since = (whole_number(request.query, key) for key in ("after", "upto", "since"))
    require_own_master(context, request)
    history = context.history.require()
    history.sync()
    after = max(after, history.revision_at(since) or 0)
    piece = history.export(after, upto) if after < upto else None
    return Response(204 if piece is None else 200, piece or b"", "application/octet-stream")


def access_of(context: RouteContext, history: _core.History, user: User) -> Access:
    def is_allowed(right: Right, namespace: str) -> bool:
        return context.gateway.authorize(user, {**right._asdict(), "namespace": namespace})[0]

    def namespaces() -> list[str]:
        return [name for name, _ in context.registry.machinery.revisions("", "v1", "namespaces")]

    return Access(user.name, Sources(is_allowed, lambda name: _visible_start(context, history, user, name), namespaces))


def _visible_start(context: RouteContext, history: _core.History, user: User, namespace: str) -> Start | None:
    revision = history.creation_revision(*NAMESPACES, "", namespace)
    if revision is None:
        return None
    try:
        live = context.local.request("get", "", "v1", "namespaces", name=namespace, query=ANY_REVISION)
    except NotFound:
        return None
    creation = Start(revision, seconds_or_zero(live["metadata"].get("creationTimestamp")))
    handover = find_handover(_versions(history, live, creation), user.name, user.groups)
    return handover if handover and handover.revision > creation.revision else creation


def _versions(history: _core.History, live: Object, creation: Start) -> list[tuple[Start, Object]]:
    """The known versions of a Namespace, oldest first.

    If the history has no record of when a version was written, the Namespace's creation time is used.
    """
    versions = {resource_version_of(live): live}
    times: dict[int, float] = {}
    before = 0
    while True:
        found, before = history.changes(
            plural="namespaces", namespace="", name=name_of(live), include="all", after=creation.revision, before=before
        )
        for change in found:
            times[change["revision"]] = change["time"]
            states = (codec.json_loads(change[state]) for state in ("before", "after") if change[state])
            versions |= {resource_version_of(each): each for each in states}
        if not before:
            break
    return [(Start(each, times.get(each, creation.time), True), versions[each]) for each in sorted(versions)]
