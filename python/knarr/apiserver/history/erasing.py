"""The handlers that erase an object's history, and find out what is left of it on each master."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from knarr import _core
from knarr.apiserver import store_copies
from knarr.apiserver.context import RouteContext, is_on_etcd
from knarr.apiserver.history.access import ERASE_HISTORY
from knarr.apiserver.history.coverage import STALE
from knarr.apiserver.history.handlers import access_of, require_own_master
from knarr.apiserver.history.peers import ask_to_finish_erasures
from knarr.apiserver.history.query import OBJECT_PARAMETERS, check_names
from knarr.apiserver.http import Request, Response, answer
from knarr.apiserver.local import list_master_nodes
from knarr.apiserver.membership import api_addresses
from knarr.errors import NotFound, StatusError, qualified
from knarr.kits.objects import Object, name_of


def erase(context: RouteContext, request: Request) -> Response:
    history = context.history.require()
    check_names(request.query, OBJECT_PARAMETERS)
    group, resource, namespace, name = (request.query.get(key, "") for key in OBJECT_PARAMETERS)
    if not resource or not name:
        raise StatusError.bad_request("resource and name must name the object whose history is to be erased")
    is_stale = not history.sync()
    access = access_of(context, history, request.user)
    if not access.is_allowed(ERASE_HISTORY, ""):
        raise access.denial(ERASE_HISTORY, "")
    # A stale history may lack a new object, and `_is_known` would then reject a correct name.
    if is_stale:
        raise StatusError.unavailable(f"the history cannot be erased now: {STALE}")
    if not _is_known(context, history, group, resource, namespace, name):
        where = f" in the namespace {namespace}" if namespace else ""
        message = f"the history has nothing about {qualified(group, resource)} {name!r}{where}"
        raise NotFound(message, {"group": group, "kind": resource, "name": name})
    try:
        history.erase(request.user.name, group, resource, namespace, name)
    except OSError as error:
        raise StatusError.unavailable(f"the history cannot be erased: {error}") from None
    details = {"group": group, "kind": resource, "name": name}
    status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details}
    return answer(request, status | {"masters": _finish_on_all_masters(context)}, protobuf=False)


def finish_erasures(context: RouteContext, request: Request) -> Response:
    """Carry out the erasure that another master has just been asked for."""
    check_names(request.query, ("cluster",))
    require_own_master(context, request)
    return answer(request, _finish_here(context), protobuf=False)


def _is_known(
    context: RouteContext, history: _core.History, group: str, resource: str, namespace: str, name: str
) -> bool:
    """Whether an object was ever recorded, so that a mistyped name does not count as erased.

    If this history has a gap, every name is accepted, because another master may know the object.
    """
    before = 0
    while True:
        found, before = history.changes(
            group=group, plural=resource, namespace=namespace, name=name, include="all", before=before, limit=1
        )
        if found or not before:
            break
    if found or history.state()["gaps"] or history.creation_revision(group, resource, namespace, name) is not None:
        return True
    with store_copies.old_histories(_data_dir(context)) as directories:
        return any(_core.History.may_be_in(each, group, resource, namespace, name) for each in directories)


def _data_dir(context: RouteContext) -> Path:
    return Path(context.store_dir or "").parent


def _finish_on_all_masters(context: RouteContext) -> list[Object]:
    own = context.store.standing()["member"]
    members = context.store.members()[1]

    def finish(member: Object) -> Object:
        if member["id"] == own:
            return _finish_here(context)
        try:
            (address,) = api_addresses([member])
            return ask_to_finish_erasures(context.store, context.pki_dir or "", address)
        except (OSError, ValueError) as error:
            return {"problem": f"it has not confirmed the erasure: {error}"}

    with ThreadPoolExecutor(len(members)) as pool:
        reports = dict(zip((each["name"] for each in members), pool.map(finish, members), strict=True))
    # On etcd, only the running masters are members.
    for node in list_master_nodes(context.local) if is_on_etcd(context) else ():
        reports.setdefault(name_of(node), {"problem": "it is down"})
    return [{"name": name, "oldStores": [], "otherCopies": [], **report} for name, report in sorted(reports.items())]


def _finish_here(context: RouteContext) -> Object:
    problem = ""
    try:
        if context.history.require().sync():
            context.history.finish_erasures()
        else:
            problem = STALE
    except OSError as error:
        problem = str(error)
    others = [f"the audit events in {each.status()['destination']}" for each in context.audit_backends]
    others += ["etcd's own files, until you run `etcdctl defrag`"] if is_on_etcd(context) else []
    old_stores = list(map(str, store_copies.old_stores(_data_dir(context))))
    return {"problem": problem, "oldStores": old_stores, "otherCopies": others}
