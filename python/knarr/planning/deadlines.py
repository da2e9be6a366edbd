"""Reports the running pods that get a new or shorter `activeDeadlineSeconds`, which the copy's nodes do not enforce."""

from collections.abc import Iterable, Iterator

from knarr.client import resources
from knarr.kits.objects import at, controller_of, is_active
from knarr.kits.text.wording import format_count
from knarr.planning.report import Harm
from knarr.planning.writes import Write


def deadline_harms(writes: Iterable[Write]) -> Iterator[Harm]:
    for write in writes:
        before, after = write.before, write.after
        if write.resource != resources.PODS or not before or not after or not is_active(before):
            continue
        old, new = (at(each, "spec", "activeDeadlineSeconds") for each in (before, after))
        if new and (not old or new < old):
            message = f"its node stops it once it has run for {format_count(new, 'second')}, counted from its start"
            yield Harm(
                type="pod-lost",
                kind="Pod",
                namespace=write.namespace,
                name=write.name,
                message=message,
                impact="brief" if controller_of(after) else "lasting",
            )
