"""Tracks how long each fault has been present or absent. Each master has its own `Watch`, which a restart resets."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from knarr.notifications.faults import NO_MAJORITY, NOT_CHECKED, Fault, Sighting, explains

CONFIRM_SECONDS: Final = 10.0  # A fault must show in two checks that are at least this far apart.
CANDIDATE_SECONDS_MAX: Final = 300.0  # The two checks may be this far apart, unless the fault is cured in between.
# Failing reads are reported only after this time, because reads also fail briefly in a healthy cluster, for example
# during an election.
GAP_CONFIRM_SECONDS: Final = 55.0
SETTLE_SECONDS: Final = 40.0  # No fault is confirmed for this long after a start, because the pods need time.
END_SECONDS: Final = 70.0  # A fault is over when it has been gone for this long.
FLAPPING_END_SECONDS: Final = 900.0
FLAPPING_ENDS: Final = 2  # A fault flaps if it has ended this often, and returned each time within RELAPSE_SECONDS.
RELAPSE_SECONDS: Final = 600.0


class Track(NamedTuple):
    """The history of one fault across checks.

    age: the seconds since the fault was first seen.
    gone: the seconds for which the fault has been proven absent; None if the last check saw it.
    gaps: what could not be read when the fault was last seen. The fault showed despite them, so they cannot hide it.
    ends: how often the fault has ended and returned.
    is_counting: whether the last check proved the fault absent.
    """

    age: float = 0.0
    gone: float | None = None
    gaps: tuple[int, ...] = ()
    ends: int = 0
    is_counting: bool = False

    @property
    def seconds_to_end(self) -> float:
        """Zero or less once the fault is over."""
        return (FLAPPING_END_SECONDS if self.ends >= FLAPPING_ENDS else END_SECONDS) - (self.gone or 0.0)


@dataclass(frozen=True, slots=True)
class Watch:
    """The histories of the faults that this master has seen.

    tracks: the histories, keyed by `Fault.track`.
    ended: the histories of reported faults that are over. They are kept for RELAPSE_SECONDS, in case a fault returns.
    """

    seconds: float = 0.0
    tracks: Mapping[str, Track] = field(default_factory=dict)
    ended: Mapping[str, Track] = field(default_factory=dict)

    def is_confirmed(self, fault: Fault) -> bool:
        needed = GAP_CONFIRM_SECONDS if fault == NOT_CHECKED else CONFIRM_SECONDS
        return self.seconds >= SETTLE_SECONDS and self.tracks[fault.track].age >= needed

    @classmethod
    def from_dict(cls, value: Mapping[str, Any]) -> Watch:
        def tracks(name: str) -> dict[str, Track]:
            return {key: Track(age, gone, tuple(gaps), *rest) for key, (age, gone, gaps, *rest) in value[name].items()}

        return cls(value["seconds"], tracks("tracks"), tracks("ended"))


def observe(watch: Watch, sighting: Sighting, reported: Iterable[Fault], elapsed: float) -> Watch:
    """The watch after one more check. `elapsed` is the time since the last one."""
    ended = {key: _with_more_absence(each, elapsed) for key, each in watch.ended.items()}
    open_faults = {each.track: each for each in reported}
    tracks = {}
    for fault in sighting.lasting:
        first = Track(age=-elapsed, ends=ended[fault.track].ends if fault.track in ended else 0)
        before = watch.tracks.get(fault.track, first)
        tracks[fault.track] = Track(before.age + elapsed, None, tuple(sorted(sighting.gaps)), before.ends)
    unsettled = _unsettled_tracks(sighting, open_faults.values())
    for key in dict.fromkeys((*watch.tracks, *open_faults)):
        if key in tracks:
            continue
        before = watch.tracks.get(key, Track())
        track = before._replace(age=before.age + elapsed, gone=before.gone or 0.0, is_counting=False)
        if key in open_faults:
            is_absent = key not in unsettled and not _is_hidden(open_faults[key], before, sighting)
            proven = elapsed if is_absent and before.is_counting else 0.0
            tracks[key] = _with_more_absence(track, proven)._replace(is_counting=is_absent)
        elif key in unsettled and not before.gone and track.age < CANDIDATE_SECONDS_MAX:
            tracks[key] = track
        elif before.gone:  # The fault's end has been reported.
            ended[key] = Track(gone=0.0, ends=before.ends + 1)
    recent = {key: each for key, each in ended.items() if key not in tracks and (each.gone or 0) < RELAPSE_SECONDS}
    return Watch(watch.seconds + elapsed, tracks, recent)


def _with_more_absence(track: Track, seconds: float) -> Track:
    return track._replace(gone=(track.gone or 0.0) + seconds)


def _unsettled_tracks(sighting: Sighting, reported: Iterable[Fault]) -> set[str]:
    """The tracks of the faults that do not show as lasting, but are not cured either.

    A workload with a warning is not cured, because a container that is killed repeatedly shows only a warning between
    the kills. But a disk's fault counts as cured once it is only a warning.
    """
    reported_keys = {each.key for each in reported}
    reported_tracks = {each.track for each in reported}
    unsettled = {each.track for each in sighting.progressing}
    for each in sighting.warnings:
        if each.is_of_workload and (each.key in reported_keys or each.track not in reported_tracks):
            unsettled.add(each.track)
    return unsettled


def _is_hidden(fault: Fault, track: Track, sighting: Sighting) -> bool:
    """Whether this check could have missed the fault."""
    if fault.reason == NO_MAJORITY:  # Any read of objects proves a majority.
        return sighting.is_blind
    if sighting.is_blind or not sighting.gaps.issubset(track.gaps):
        return True
    for other in (*sighting.lasting, *sighting.progressing):
        if other.reason == NO_MAJORITY or (fault.kind == "Node" and explains(other, fault)):
            return True
        if other.is_absence and (other.host == fault.host or fault.subject in other.workloads):
            return True
    return False
