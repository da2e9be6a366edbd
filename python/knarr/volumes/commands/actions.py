"""The commands of `knarr volume`. They are clients of the API, and raise Refusal and ApiError."""

from collections.abc import Callable, Sequence
from contextlib import suppress

from knarr.client.errors import ApiError
from knarr.client.protocol import Client
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import annotations_of, name_of
from knarr.kits.text.byte_sizes import format_bytes
from knarr.kits.text.printing import echo
from knarr.volumes.commands import follow, listing
from knarr.volumes.conventions import tasks as volume_tasks
from knarr.volumes.master import masters, objects, tasks
from knarr.volumes.master.inventory import Inventory, read_inventory
from knarr.volumes.master.sources import Source
from knarr.volumes.master.tasks import Request
lazy from knarr.volumes.master.documents import BackupRow, BinItem, Listing, Options


async def run(client: Client, request: Request, agrees: Callable[[str], bool] | None = None) -> None:
    """Run a task for a command. agrees(question): asks the user. Without `agrees`, a question raises Refusal."""
    while True:
        task = await follow.run_to_end(client, request)
        if request.operation == "restore" and task.state.error:
            # The restore's own error matters more than an error here. If the task is not marked as seen, `knarr status`
            # only reports the failed restore again.
            with suppress(ApiError):
                await tasks.mark_seen(client, task)
        answer = task.read_checkpoint().answer
        if answer is None or ("options" in answer and not (agrees and agrees(f"{task.state.error}.\nGo on?"))):
            follow.raise_if_failed(task)
            return
        # Cancel the task that asked the question, so that `knarr status` does not report it as a failure.
        await tasks.cancel_task(client, task)
        options = task.request.options | answer.get("options", {})
        request = Request(request.operation, answer.get("claims", task.request.claims), options)


async def list_volumes(client: Client, claim: str, namespace: str) -> Listing:
    def is_wanted(name: str) -> bool:
        return name == claim if claim else not namespace or name.startswith(f"{namespace}/")

    inventory = await read_inventory(client)
    document = listing.describe(inventory, await tasks.list_config_maps(client), is_wanted)
    volumes = [each for each in inventory.volumes if is_wanted(objects.claim_of(each))]
    warnings = masters.same_host_warnings(await masters.read_entries(client), inventory.nodes.values(), volumes)
    document["faults"] += (each.to_dict() for each in warnings)
    return document


async def list_backups(client: Client, claim: str, namespace: str, show: Callable[[list[BackupRow]], None]) -> None:
    """List backups. If a repository is unreadable, the other backups are shown before the error is raised."""
    options: Options = {"claim": claim, "prefix": f"{namespace}/" if namespace else ""}
    task = await follow.run_to_end(client, Request("list-backups", [], options))
    if task.state.result or not task.state.error:
        show([listing.describe_backup(Source(**each)) for each in task.state.result or ()])
    follow.raise_if_failed(task)


async def back_up(client: Client, claims: Sequence[str], namespace: str) -> None:
    """Back up these claims, and those that share a pod with them.

    If none are given, back up the claims that the schedule covers.
    """
    for claim in claims:
        await objects.require_volume(client, claim)
    volumes = await objects.local_claims(client)
    candidates = set()
    for each in (await client.list(PERSISTENT_VOLUME_CLAIMS, "" if claims else namespace))["items"]:
        name = f"{each['metadata']['namespace']}/{name_of(each)}"
        if name in volumes and objects.CREATED in annotations_of(volumes[name]) and not objects.is_excluded(each):
            candidates.add(name)
    groups = objects.group_by_pods(claims, candidates, await objects.pods_near(client, claims))
    chosen = sorted({claim for group in groups for claim in group} if claims else candidates)
    if not chosen:
        raise Refusal("there is no local volume to back up", "`knarr volume list` shows them")
    await run(client, Request("backup", chosen))


async def move(
    client: Client,
    claims: Sequence[str],
    node: str,
    accepted: Sequence[str] = (),
    agrees: Callable[[str], bool] | None = None,
) -> None:
    """Move claims to a node. A pod's volumes must be on one node, so they move together, in one task."""
    under_way = {*task.request.claims for task in await tasks.list_tasks(client) if not task.has_ended}
    # Do not check a claim that a task is working on, because its PersistentVolume is briefly absent during a move.
    for claim in set(claims) - under_way:
        await objects.require_volume(client, claim)
    candidates = set(await objects.local_claims(client)) | under_way
    for group in objects.group_by_pods(claims, candidates, await objects.pods_near(client, claims)):
        await run(client, Request("move", group, {"node": node, "accept": list(accepted)}), agrees)


async def purge(client: Client, names: Sequence[str], confirm: Callable[[str], None]) -> None:
    """Delete entries of the bin, by their ids or claims; without `names`, all of them."""
    inventory = await read_inventory(client)
    for name in names:
        if not any(name in (entry["name"], entry["claim"]) for entry in inventory.bin):
            raise _not_found(f"the bin has nothing called {name}", inventory)
    chosen = [entry for entry in inventory.bin if not names or {entry["name"], entry["claim"]} & set(names)]
    if chosen:
        lines = (
            f"  {each['name']}: claim {each['claim'] or 'unknown'}, {_describe_size_and_node(each)}\n"
            for each in chosen
        )
        confirm(f"This deletes for good:\n{''.join(lines)}Delete it?")
        by_node = {
            node: [each["name"] for each in chosen if each["node"] == node] for node in {e["node"] for e in chosen}
        }
        await run(client, Request("purge", [], {"entries": by_node}))
    if not names and inventory.silent:
        raise _not_found("not every bin is empty", inventory)
    if inventory.silent and (claims := [name for name in names if "/" in name]):
        raise _not_found(f"another bin may still have data of {', '.join(claims)}", inventory)
    if not chosen:
        echo("The bin is empty.")


async def discard(client: Client, name: str) -> None:
    """Put a directory that no claim has into the bin. `name` may end with @NODE."""
    inventory = await read_inventory(client, with_sizes=False)
    directory, _, node = name.partition("@")
    matches = [each for each in inventory.unclaimed if each["name"] == directory and node in ("", each["node"])]
    if len(matches) > 1:
        raise Refusal(f"{directory} is on several nodes", f"choose one, such as {directory}@{matches[0]['node']}")
    if not matches and directory in inventory.claimed:
        raise Refusal(f"a claim has {directory}", "deleting the claim puts its volume into the bin")
    if not matches:
        raise _not_found(f"no node has a directory {name}", inventory)
    # A move of the directory's claim may be using the directory. Listing the claim makes this task wait for that move.
    claims = [matches[0]["claim"]] if matches[0]["claim"] else []
    await run(client, Request("discard", claims, {"directory": directory, "node": matches[0]["node"]}))


async def cancel(client: Client, claim: str) -> None:
    """Give up the failed restores of a claim, and end its tasks."""
    config_maps = await tasks.list_config_maps(client)
    own = [task for task in tasks.in_order(config_maps) if claim in task.request.claims]
    unresolved = {each.name for each in volume_tasks.unresolved_restores(volume_tasks.summarize(config_maps))}
    if failed := [task for task in own if task.name in unresolved]:
        for task in failed:
            await tasks.cancel_task(client, task)
        echo(f"the failed restore of {claim} is no longer reported")
    under_way = [task for task in own if not task.has_ended]
    if not under_way and not failed:
        raise Refusal(f"nothing is under way for {claim}", "`knarr volume list` shows the tasks")
    for task in under_way:
        await tasks.cancel_task(client, task)
    for task in under_way:
        ended = await follow.follow(client, task)
        echo(ended.state.error or f"the {task.request} had got too far to be cancelled, and is done")


def _describe_size_and_node(item: BinItem) -> str:
    return f"{format_bytes(item['used'] or 0)} on node {item['node']}"


def _not_found(message: str, inventory: Inventory) -> Refusal:
    silent = "".join(f"; node {name} was not asked, because {why}" for name, why in inventory.silent.items())
    return Refusal(message + silent, "`knarr volume list` shows what there is")
