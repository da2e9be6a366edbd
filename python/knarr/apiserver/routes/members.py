"""/knarr/v1/members: lists the masters, and removes one. /knarr/v1/snapshots: writes the state to a file.

These are for administrators, and for the command line on a master itself.
"""

import threading
import time
import uuid
from contextlib import suppress
from pathlib import Path

from knarr.apiserver import hosts, membership, upgrade
from knarr.apiserver.context import BuiltInRoute, RouteContext, is_on_etcd
from knarr.apiserver.http import Request, Response, answer
from knarr.apiserver.routes.join import is_this_member
from knarr.apiserver.slow_syncs import SYNC_WATCH
from knarr.errors import StatusError
from knarr.kits.objects import Object
from knarr.kits.polling import Polls
from knarr.kits.system.paths import write_atomic

MEMBERS, SNAPSHOTS = "/knarr/v1/members", "/knarr/v1/snapshots"
ELECTION_SECONDS_MAX = 20.0


def list_members(context: RouteContext, request: Request) -> Response:
    cluster, members = context.store.members()
    stats = context.store.stats()
    live_bytes = sum(each["live_bytes"] for each in stats.values() if isinstance(each, dict))
    figures = {"log_bytes": stats.get("log_bytes", 0), "live_bytes": live_bytes}
    if seconds := SYNC_WATCH.slow_seconds(time.monotonic()):
        figures["slow_sync_seconds"] = seconds
    found: Object = {
        "cluster": cluster,
        "members": members,
        "standing": context.store.standing(),
        "etcd": context.store.etcd(),
    }
    if upgrade.is_held(context.store):
        with suppress(StatusError):  # The list of members is needed most when the API fails.
            found["upgrade"] = upgrade.describe(context.store, context.local)
    return answer(request, found | figures | {"group": context.group, "quota": context.quota.describe()})


def announce_group(context: RouteContext, request: Request) -> Response:
    """POST /knarr/v1/group: another master announces its group. If that group is newer, this master stops."""
    if "system:masters" not in request.user.groups or context.host.on_peer_group is None:
        raise StatusError.forbidden("", "", "", "only a master can announce its group")
    context.host.on_peer_group(request.object("knarr.dev/v1", "Group").get("group"))
    return answer(request, {})


def check_removal(context: RouteContext, request: Request) -> Response:
    """GET /knarr/v1/members/{name}/removal: fails if the member cannot be removed now."""
    return answer(request, require_removable(context, request.params["name"]))


def require_removable(context: RouteContext, name: str) -> Object:
    """Return the member with this name. Raises StatusError if it is unknown or cannot be removed now."""
    found = next((each for each in context.store.members()[1] if each["name"] == name), None)
    if found is None:
        raise StatusError.not_found("", "members", name)
    membership.require_majority_without(context, found)
    return found


def remove_member(context: RouteContext, request: Request) -> Response:
    """DELETE /knarr/v1/members/{name}: remove a member, and revoke its credentials.

    With `leaving`, the credentials stay valid, because the member itself requests their revocation later.
    """
    name = request.params["name"]
    leaving = request.query.get("leaving", "false")
    if leaving not in ("true", "false"):
        raise StatusError.bad_request("leaving must be true or false")
    found = require_removable(context, name)
    revokes = leaving == "false" and not is_on_etcd(context)
    has_others = any(each["voter"] and each["name"] != name for each in context.store.members()[1])
    if revokes and has_others and is_this_member(context, found):  # Revoke while this member can still write.
        hosts.revoke_certificates(context.local, name, is_master=True)
    try:
        context.store.remove_member(found["id"])
    except ValueError as cause:
        raise StatusError.bad_request(str(cause)) from None
    except RuntimeError as cause:
        raise StatusError.unavailable(str(cause)) from None
    if revokes and not is_this_member(context, found):
        revoke_with_retry(context, name)
    return answer(request, found)


def revoke_with_retry(context: RouteContext, name: str) -> None:
    """Revoke a removed member's credentials. The member may have been the leader, so retry during the election.
    Raises StatusError."""
    for _ in Polls(ELECTION_SECONDS_MAX, 0.1):
        try:
            return hosts.revoke_certificates(context.local, name, is_master=True)
        except StatusError as error:
            failure = error
            if error.code < 500:
                break
    what = f"{name} is no longer a member, but keeps its access until `knarr host remove {name}`"
    raise StatusError.internal(f"{what}: {failure}")


def save_snapshot(context: RouteContext, request: Request) -> Response:
    """POST /knarr/v1/snapshots: starts to write a snapshot, and returns its path. The file appears when it is
    complete. After a failure, PATH.failed has the error."""
    if context.store_dir is None:
        raise StatusError.unavailable("this server has no directory")
    final = Path(context.store_dir).parent / "run" / f"snapshot-{uuid.uuid4()}"

    def write() -> None:
        part = final.with_suffix(".part")
        try:
            context.store.save(part)
            part.rename(final)
        except BaseException as error:  # noqa: BLE001 - the client waits for one of the two files
            part.unlink(missing_ok=True)
            write_atomic(final.with_suffix(".failed"), str(error).encode())

    threading.Thread(target=write, name="snapshot", daemon=True).start()
    return answer(request, {"file": str(final)}, 202)


ROUTES = [
    BuiltInRoute("GET", MEMBERS, list_members),
    BuiltInRoute("DELETE", f"{MEMBERS}/{{name}}", remove_member),
    BuiltInRoute("GET", f"{MEMBERS}/{{name}}/removal", check_removal),
    BuiltInRoute("POST", "/knarr/v1/group", announce_group),
    BuiltInRoute("POST", SNAPSHOTS, save_snapshot),
]
