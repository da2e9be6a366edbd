"""Keeps account of where an application's records are: in its volumes, the bin or backups."""

import shutil
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from tests.chaos.accidents import judge
from tests.chaos.accidents.applications import CLAIMS, RECORDS
from tests.chaos.accidents.judge import Records, State
from tests.chaos.accidents.observer import Observer, parse_records, read_records
from tests.chaos.accidents.site import SMALL_DISK_BYTES, Site
from tests.support.polling import eventually

BALLAST_BYTES = SMALL_DISK_BYTES // 16  # Both volumes take an eighth of the disk.
LOSS_SECONDS = 10.0  # A directory that is being renamed can be missed once.


class Source(NamedTuple):
    """What a claim can be restored from. contents: the records of each claim that such a restore must set."""

    id: str
    claim: str
    kind: str
    contents: Mapping[str, Records]


class Copies:
    def __init__(self, site: Site, namespace: str, observer: Observer) -> None:
        self._site = site
        self._namespace = namespace
        self._observer = observer
        self._backups: list[Source] = []
        self._accepted: dict[str, set[str]] = {claim: set() for claim in CLAIMS}
        self._given_up: dict[str, list[State]] = {claim: [] for claim in CLAIMS}  # Their pods may still write.

    def prepare_backup(self) -> None:
        for claim in CLAIMS:
            self._site.backups.prepare(f"{self._namespace}/{claim}")

    def read_new_backups(self) -> dict[str, Records]:
        """The records in the backups that were made since the last call, by claim. They count as made together."""
        contents: dict[str, Records] = {}
        known = {each.id for each in self._backups}
        for claim in CLAIMS:
            name = f"{self._namespace}/{claim}"
            for backup in self._site.backups.ids(name) - known:
                contents[claim] = parse_records(self._site.backups.read(name, backup, RECORDS))
                self._backups.append(Source(backup, claim, "backup", contents))
        return contents

    def sources(self) -> list[Source]:
        ids = {each for claim in CLAIMS for each in self._site.backups.ids(f"{self._namespace}/{claim}")}
        found = [each for each in self._backups if each.id in ids]
        for claim in CLAIMS:
            for name, path in self._observer.bin_entries(claim).items():
                found.append(Source(name, claim, "bin", {claim: read_records(path / RECORDS)}))
        return found

    def _lost(self) -> dict[str, list[str]]:
        ledger = self._observer.ledger()
        directories, sources = self._observer.directories(), self.sources()
        lost = {}
        for claim in CLAIMS:
            copies = [read_records(each / RECORDS) for each in directories[claim]]
            copies += [each.contents[claim] for each in sources if each.claim == claim]
            accepted = self._accepted[claim].union(
                *(judge.final_records(each, claim, ledger) for each in self._given_up[claim])
            )
            lost[claim] = judge.lost_records(ledger, copies, accepted)
        return lost

    def check(self) -> Iterator[str]:
        try:
            eventually(lambda: not any(self._lost().values()), LOSS_SECONDS, step=1)
        except AssertionError:
            for claim, records in self._lost().items():
                if records:
                    yield f"{claim} has lost {judge.summary(records)}: they are in no volume, bin or backup"

    def give_up(self, names: Iterable[str], state: State) -> None:
        """Accept the loss of these entries of the bin, and of the data that these claims have in this state."""
        plain_names = {name.rpartition("/")[2].partition("@")[0] for name in names}
        for source in self.sources():
            if source.id in plain_names:
                self._accepted[source.claim].update(source.contents[source.claim])
        for claim in plain_names.intersection(state.volumes):
            self._given_up[claim].append(state)

    def add_ballast(self) -> None:
        """Make the volumes large enough to matter on a small disk."""
        for paths in self._observer.directories().values():
            for path in paths:
                (path / "ballast").write_bytes(b"x" * BALLAST_BYTES)

    def accept_present_losses(self) -> None:
        for claim, records in self._lost().items():
            self._accepted[claim].update(records)

    def remove(self) -> None:
        self._site.backups.remove(self._namespace)
        for name, path in self._observer.bin_entries("*").items():
            shutil.rmtree(path)
            (path.parent / f"{name}.json").unlink(missing_ok=True)
