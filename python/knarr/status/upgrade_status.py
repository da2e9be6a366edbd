"""How `knarr status` shows an unfinished upgrade, which does not count as a fault."""

from knarr.kits.text.human_time import duration
from knarr.kits.text.wording import format_names
lazy from knarr.apiserver.upgrade import Upgrade


def lines(upgrade: Upgrade | None) -> list[str]:
    if upgrade is None:
        return []
    if upgrade["olderMasters"]:
        outlook = f"an older release still runs on {format_names(upgrade['olderMasters'])}"
    elif upgrade["absentMasters"]:
        outlook = f"it waits until all masters run: missing {format_names(upgrade['absentMasters'])}"
    else:
        left = duration(upgrade["secondsLeft"])
        outlook = f"level {upgrade['nextLevel']} follows in {left}, or on `knarr upgrade finish`"
    return [
        f"upgrade     not finished: the feature level is still {upgrade['level']}, so you can go back",
        f"            {outlook}",
        *(f"held back   {each}" for each in upgrade["heldBack"]),
    ]
