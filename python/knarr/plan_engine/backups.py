"""What a lost node or a deleted password means for the backups of volumes. Pure."""

import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from knarr.client.protocol import Object
from knarr.kits.objects import at, name_of
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import format_names
from knarr.plan_engine.records import Ref
from knarr.plan_engine.workloads import harm, unknown
from knarr.planning.report import Harm, Unknown
from knarr.volumes.conventions.backups import PASSWORD_SECRET_PREFIX, BackupResult, is_local_path

#: Each master that backs up volumes registers in this ConfigMap; see volumes/master/masters.py.
BACKUP_MASTERS: Final = ("kube-system", "knarr-volume-backups")


def describe_backup(volume: Object, now: float) -> str:
    if not is_local_path(volume):
        return "knarr has no backup of it"
    made = seconds_or_zero(BackupResult.of(volume).time)
    return f"its newest backup is {duration(max(now - made, 0))} old" if made else "it has no backup"


def passwords_in(secrets: Iterable[Object]) -> dict[str, object]:
    """The masked passwords of backups, by the name of their Secret."""
    own = (each for each in secrets if name_of(each).startswith(PASSWORD_SECRET_PREFIX))
    return {name_of(each): at(each, "data", "password") for each in own}


def password_harms(before: Mapping[str, object], after: Mapping[str, object]) -> Iterator[Harm]:
    for name in sorted(name for name, password in before.items() if after.get(name) != password):
        text = (
            "it has the password of the backups of volumes. None can be made or restored until you enter your copy"
            " with `knarr volume password --saved`"
        )
        yield harm("backups", Ref("Secret", BACKUP_MASTERS[0], name), text)


def backup_harms(listing: Object | None, lost: Collection[str], working: Collection[str]) -> Iterator[Harm | Unknown]:
    """The harms to backups. Backups are made by the first working master in the listing.

    listing: the ConfigMap BACKUP_MASTERS. lost, working: names of nodes.
    """
    locations = {}
    for name, text in ((listing or {}).get("data") or {}).items():
        with suppress(ValueError, KeyError, TypeError):
            locations[name] = str(json.loads(text)["location"])
    maker = min((name for name in locations if name in lost or name in working), default="")
    if maker not in lost:
        return
    ref, location = Ref("Node", "", maker), locations[maker]
    heirs = sorted(name for name in locations if name in working)
    is_bucket = location.startswith("s3://")
    held = f"it holds the backups of all volumes in {location}"
    if not heirs and is_bucket:
        yield harm(
            "backups", ref, f"only it backs up volumes, so no new backups are made. The others stay in {location}"
        )
    elif not heirs:
        text = f"{held}, so they are lost unless that disk survives. No other master makes new ones"
        yield harm("backups", ref, text, "data")
    elif not is_bucket and locations[heirs[0]] != location:
        text = f"{held}, so they are lost unless that disk survives. {heirs[0]} makes new ones"
        yield harm("backups", ref, text, "data")
    elif not is_bucket:
        yield unknown("data-at-risk", ref, f"{held}. They are lost unless {format_names(heirs)} shares that directory")
