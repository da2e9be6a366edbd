"""Makes room on a node's disk for a restore or a move. Data in the node's bin is deleted only if the user agrees.

    what would the node's bin lose at the task's peak?  nothing --> go on
    has the user accepted each of those?  no --> end with a question
    delete them, oldest first and only as many as needed, so that the node does not choose others

The option `accept` lists what the user gives up: an id for each bin entry, and a claim's name for its replaced data.
The bin would keep replaced data for an hour even on a full disk, where no pod could start. So the task deletes it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from knarr.cluster.refusal import Refusal
from knarr.kits.text.byte_sizes import format_bytes
from knarr.kits.text.timestamps import format_time
from knarr.volumes.conventions import bin_space
from knarr.volumes.conventions.bin_space import Amount, Disk
from knarr.volumes.master import tasks
from knarr.volumes.master.context import Context
from knarr.volumes.master.inventory import read_node
from knarr.volumes.master.questions import Question
lazy from knarr.volumes.node.jobs.messages import Directory, Disks

if TYPE_CHECKING:
    from knarr.volumes.node.jobs.messages import Entry

MARGIN_FRACTION: Final = 0.02  # A copy can be a little larger than its original.


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    """What a task is about to do to one node."""

    node: str
    amount: Amount = field(default_factory=Amount)  # the space at the task's peak, beyond what is on the disk now
    copies: Sequence[str] = ()  # the entries that the task builds
    sources: Sequence[str] = ()  # the entries that the task reads
    keeps_sources: bool = False  # whether the sources stay in the bin afterwards
    replaced: Mapping[str, str] = field(default_factory=dict)  # the claims of the volumes that go into the bin
    advice: str = ""  # a hint on how to need less space


@dataclass(slots=True)
class Forecast:
    first: list[Entry] = field(default_factory=list)  # the entries that must go before the copy
    later: dict[str, str] = field(default_factory=dict)  # what the node deletes afterwards: descriptions by name
    stays_low: bool = False

    @property
    def losses(self) -> dict[str, str]:
        return {each["name"]: _describe(each) for each in self.first if each["reason"] != "copy"} | self.later


def amount_of(item: Directory) -> Amount:
    return Amount(item["used"] or 0, item.get("files", 0))


def forecast(report: Disks, need: Need, in_use: set[str]) -> Forecast:
    """Predict which entries the bin loses. Raises Refusal if the copy does not fit even with an empty bin.

    in_use: the entries that other tasks use.
    """
    found = Forecast()
    spared = {*in_use, *need.copies, *need.sources}
    sources = [each for each in report["bin"] if need.keeps_sources and each["name"] in need.sources]
    replaced = [each for each in report["volumes"] if each["name"] in need.replaced and each["is_present"]]
    descriptions = {each["name"]: _describe(each) for each in sources}
    for each in replaced:
        claim = need.replaced[each["name"]]
        descriptions[claim] = f"the present data of claim {claim} ({_size(each)})"
    lost = set() if report["has_bin"] else set(need.replaced.values())
    for key, disk in report["disks"].items():
        amount = need.amount if key == report.get("new_disk") else Amount()
        entries = [each for each in report["bin"] if each.get("disk") == key and each["name"] not in spared]
        sizes = {each["name"]: amount_of(each) for each in (*entries, *sources) if each.get("disk") == key}
        if need.copies:  # A node that gets no copy has as much room afterwards as before.
            sizes |= {need.replaced[each["name"]]: amount_of(each) for each in replaced if each.get("disk") == key}
        with_margin = Amount(*(int(each * (1 + MARGIN_FRACTION)) for each in amount))
        lost.update(bin_space.lost_entries(disk, sizes, with_margin))
        # Only a disk that this task writes to counts. Any other disk loses its entries with or without the task.
        if any(amount):
            found.first = [each for each in entries if each["name"] in lost]
            for each in found.first:
                amount = amount.minus(amount_of(each))
            _require_fit(disk, amount, need)
        if any(amount) or any(each.get("disk") == key for each in replaced):
            found.stays_low |= bin_space.is_low(disk, amount)
    found.later = {name: text for name, text in descriptions.items() if name in lost}
    return found


async def secure(context: Context, need: Need) -> set[str]:
    """Make room. Returns the names of what the node will delete afterwards. Raises Question, Refusal, ApiError."""
    if need.copies:
        context.checkpoint.reservation = {
            "node": need.node,
            "amount": list(need.amount),
            "copies": list(need.copies),
            "sources": list(need.sources),
        }
    if not any(need.amount) and not need.replaced:
        return set()
    context.show(f"checking the space on node {need.node}")
    await context.save()  # Save the reservation first, so that one of two concurrent tasks sees the other.
    tried: set[str] = set()
    while True:
        report = await read_node(context.client, need.node, with_sizes=True)
        in_use = await _subtract_other_tasks(context, need.node, report)
        found = forecast(report, need, in_use | tried)
        _require_accepted(context, need, found.losses, report["has_bin"])
        if not found.first:
            break
        entry = found.first[0]
        if entry["name"] in (await (await context.agent(need.node)).purge({"entries": [entry["name"]]}))["purged"]:
            context.say(f"to make room, deleted {_describe(entry)} from the bin of node {need.node}")
        tried.add(entry["name"])
    warning = f"warning: node {need.node} is left low on disk space, so its bin keeps data for only an hour"
    if found.stays_low and report["has_bin"] and warning not in context.state.messages:
        context.say(warning)
    return set(found.later)


async def require_free(context: Context, need: Need) -> None:
    """Raises Refusal unless the node has room without deleting bin entries. Also raises ApiError. Changes nothing."""
    report = await read_node(context.client, need.node, with_sizes=True)
    in_use = await _subtract_other_tasks(context, need.node, report)
    if losses := forecast(report, need, in_use).losses:
        message = f"node {need.node} is short of disk space, so its bin would lose {'; '.join(losses.values())}"
        purge = f"knarr volume purge {' '.join(losses)}"
        raise Refusal(message, f"free some space there, or choose another node. Only if that is not needed: `{purge}`")


def _require_fit(disk: Disk, amount: Amount, need: Need) -> None:
    """Raises Refusal unless `amount` fits. amount: what is needed once the bin is empty."""
    space = disk["space"]
    if not bin_space.fits(space, amount.bytes):
        lacking = format_bytes(amount.bytes + space["floor"] - space["available"])
        problem = f"{format_bytes(need.amount.bytes)} are needed at the peak, which is {lacking} too much"
    elif not bin_space.fits(disk["inodes"], amount.files):
        problem = f"it lacks the inodes for {need.amount.files:,} files"
    else:
        return
    hint = f"free some space there, or choose another node{need.advice}"
    raise Refusal(f"the disk of volumes on node {need.node} is too full: {problem}", hint)


def _require_accepted(context: Context, need: Need, losses: Mapping[str, str], has_bin: bool) -> None:
    accepted = context.options.get("accept", [])
    if losses.keys() <= set(accepted):
        return
    why = "is short of disk space" if has_bin else "keeps no bin (volume-bin-retention)"
    message = f"node {need.node} {why}, so this would delete for good: {'; '.join(losses.values())}"
    cure = f"free some space there{need.advice}" if has_bin else "set that and restart the node"
    names = list(dict.fromkeys([*accepted, *losses]))
    hint = f"{cure}. Only if that data is not needed, add --accept-loss {','.join(names)}"
    raise Question(message, hint, {"options": {"accept": names}})


async def _subtract_other_tasks(context: Context, node: str, report: Disks) -> set[str]:
    """Subtract other tasks' unfinished copies from the available space. Returns the bin entries those tasks use."""
    in_use: set[str] = set()
    for task in await tasks.list_tasks(context.client):
        other = task.read_checkpoint().reservation
        if other is None or other["node"] != node or task.has_ended or task.id == context.task.id:
            continue
        in_use.update(other["copies"], other["sources"])
        left = Amount(*other["amount"])
        for entry in report["bin"]:
            left = left.minus(amount_of(entry)) if entry["name"] in other["copies"] else left
        if (disk := report["disks"].get(report.get("new_disk", ""))) is not None:
            disk["space"]["available"] -= max(left.bytes, 0)
            disk["inodes"]["available"] -= max(left.files, 0)
    return in_use


def _size(item: Directory) -> str:
    return "size unknown" if item["used"] is None else format_bytes(item["used"])


def _describe(entry: Entry) -> str:
    what = f"claim {entry['claim'] or 'unknown'}, {entry['reason']} at {format_time(entry['time'])}"
    return f"{entry['name']} ({what}, {_size(entry)})"
