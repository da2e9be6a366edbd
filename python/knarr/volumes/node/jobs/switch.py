"""The short jobs that switch a volume to another directory. Each job is idempotent."""

from functools import partial

from knarr.agent.volumes import in_disk_thread
from knarr.volumes.disk.local_volumes import Record
from knarr.volumes.node.jobs.job import Job, JobError
from knarr.volumes.node.jobs.node import Node
lazy from knarr.volumes.node.jobs import messages


async def hold(node: Node, job: Job[messages.HoldRequest]) -> messages.HoldResult:
    """Keep containers from starting with `volume`. Returns the hold's token, and the pods still using the volume."""
    request = job.request
    return {"token": node.volumes.holds.renew(request["volume"], request["purpose"]), **await users(node, job)}


async def users(node: Node, job: Job[messages.UsersRequest]) -> messages.UsersResult:
    """The names of the pods that use `volume`, by their uids."""
    pods = node.users(job.request["volume"], job.request["claim"])
    return {"users": {user.uid: user.pod["metadata"]["name"] for user in pods}}


async def release(node: Node, job: Job[messages.ReleaseVolumeRequest]) -> messages.NoResult:
    """End the hold on `volume`. With `forget`, also delete the volume's record if the volume has left this node."""
    request = job.request
    volumes = node.volumes
    if request.get("forget") and not await in_disk_thread(partial(volumes.copies, request["volume"])):
        await in_disk_thread(partial(volumes.forget, request["volume"]))
    node.release(request["volume"], request["claim"])
    return {}


async def retire(node: Node, job: Job[messages.RetireRequest]) -> messages.RetireResult:
    """Move `volume` into the bin as `entry`, unless the hold identified by `token` has expired.

    Returns whether the volume is in the bin.
    """
    request = job.request
    volumes = node.volumes
    if await in_disk_thread(partial(volumes.bin.find, request["entry"])) is not None:
        return {"retired": True}
    current = volumes.holds.get(request["volume"])
    if current is None or current.token != request["token"] or node.users(request["volume"], request["claim"]):
        return {"retired": False}
    volumes.holds.renew(request["volume"], current.purpose)
    await in_disk_thread(partial(volumes.retire, request["volume"], request["entry"], request["reason"]))
    return {"retired": True}


async def install(node: Node, job: Job[messages.InstallRequest]) -> messages.InstallResult:
    """Make `source` the directory of `volume`, with this `record`. Returns False while a pod uses the volume."""
    request = job.request
    volumes = node.volumes
    name = request["volume"]
    record = Record.parse(request["record"])
    before = await in_disk_thread(partial(volumes.record, name)) or Record()
    source = None if request["source"] == name else await in_disk_thread(partial(volumes.locate, request["source"]))
    if before.installed_by == record.installed_by and source is None:
        node.release(name, record.claim)
        return {"installed": True}
    if request["source"] != name and node.users(request["source"], ""):
        raise JobError(f"a pod on node {node.name} still runs with {request['source']}", "wait until it has stopped")
    async with node.renewing([name], "restored"):
        if node.users(name, record.claim):
            return {"installed": False}
        try:
            await in_disk_thread(partial(volumes.install, request["source"], name, record, request["replaced"]))
        except FileNotFoundError as error:
            raise JobError(f"on node {node.name}, {error}", "`knarr volume list` shows what the bin has") from None
    node.release(name, record.claim)
    return {"installed": True}


async def purge(node: Node, job: Job[messages.PurgeRequest]) -> messages.PurgeResult:
    """Delete `entries` of the bin.

    With `own`, the entries are the caller's own copies, so their holds are released first.
    """
    volumes = node.volumes
    purged = []
    for entry_id in job.request["entries"]:
        if job.request.get("own"):
            volumes.holds.release(entry_id)
        if await in_disk_thread(partial(volumes.purge, entry_id)):
            purged.append(entry_id)
    return {"purged": purged}
