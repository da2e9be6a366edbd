"""kubectl rollout restart: replaces all pods, as an update does."""

from datetime import datetime

from knarr.conventions.workload_kinds import ROLLOUT_KINDS
from knarr.kubectl.command import Command
from knarr.kubectl.commands.rollout import FLAGS, patch_workloads
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Object


def _set_restarted_at(item: Object) -> None:
    """Set the template's restartedAt annotation, which triggers a rollout."""
    if item["kind"] not in ROLLOUT_KINDS:
        raise CommandError("restarting is not supported")
    if item["spec"].get("paused"):
        raise CommandError("can't restart paused deployment (run rollout resume first)")
    now = datetime.now().astimezone().isoformat(timespec="seconds").replace("+00:00", "Z")
    meta = item["spec"]["template"].setdefault("metadata", {})
    meta["annotations"] = (meta.get("annotations") or {}) | {"kubectl.kubernetes.io/restartedAt": now}


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Replace all pods of a deployment, daemon set or stateful set, as an update does.",
    run=lambda session, line: patch_workloads(session, line, _set_restarted_at, "restarted"),
    flags=FLAGS,
)
