"""What the owner does with a claim: deletes it, backs it up, and brings it back by the hints of `knarr volume`."""

import json
import re
from collections.abc import Callable, Mapping

from tests.chaos.drill.hints import complaint, largest_source, restore_flags
from tests.chaos.drill.host import Host
from tests.chaos.drill.invariants import Backup, Violation, check_not_mixed, check_restored
from tests.chaos.drill.volumes import Volume
from tests.chaos.drill.world import World, settle
from tests.support.clusters import COMMAND_SECONDS

TASKS = "/api/v1/namespaces/kube-system/configmaps?labelSelector=knarr.dev/volume-task"


def delete(world: World, volume: Volume, urls: list[str]) -> None:
    """Delete these objects, and wait until the first one is gone. The volume may not be in the bin by then."""
    master = world.masters[0]
    uid = world.read(master, urls[0])["metadata"]["uid"]
    for url in urls:
        world.note(f"{url} is deleted; its volume is on {volume.host.name}")
        deleted = master.request("DELETE", url, seconds=COMMAND_SECONDS)
        assert deleted.code in (200, 202), deleted

    def check() -> None:
        found = master.request("GET", urls[0])
        if found.code != 404 and (found.code != 200 or found.body["metadata"]["uid"] == uid):
            raise Violation("health", f"the deletion of {urls[0]} does not end")

    settle(check)


def back_up(world: World, master: Host, volume: Volume) -> None:
    files = dict(volume.written)
    said = world.must(master, "volume", "backup", volume.claim).out
    if not (made := re.search(r"backup (\w+) made", said)):
        raise Violation("restores", f"`knarr volume backup` does not name its backup: {said.strip()}")
    volume.backup = Backup(made[1], files)


def restore(world: World, master: Host, volume: Volume, due: Mapping[str, str], node: Host) -> None:
    """Run `knarr volume restore CLAIM`, with only the flags that its hints ask for. node: the choice, if one does."""
    flags: dict[str, list[str]] = {}
    while True:
        words = [word for flag, values in flags.items() for word in (flag, *values)]
        done = world.run(master, "volume", "restore", volume.claim, *words)
        if done.code == 0:
            break
        message, hint = complaint(done.err)
        values = {
            "--stop-pods": [],
            "--again": [],
            "--node": [node.name],
            "--from": [largest_source(message, world.copies)],
        }
        if not (asked := {flag: values[flag] for flag in restore_flags(hint) if flag not in flags}):
            raise Violation("restores", f"no hint brings {volume.claim} back: {done.err.strip()}")
        flags |= asked
    world.locate(volume, master)
    found = volume.on_disk() or {}
    check_restored(volume.claim, due, found)
    check_not_mixed(volume.claim, world.foreign, found)
    volume.written = found


def await_task(world: World, master: Host, has_ended: Callable[[], bool]) -> None:
    """Wait until a task on volumes has made its plan, or its command has ended."""

    def check() -> None:
        states = [json.loads(each["data"].get("state", "{}")) for each in world.read(master, TASKS)["items"]]
        if not has_ended() and not any(each.get("phase") == "running" and each["messages"] for each in states):
            raise Violation("health", "no master begins the task")

    settle(check)
