"""Finds the differences between what kubelet and knarr did."""

import hashlib
import json
import lzma
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from tests.peers.kubelet.cases.base import Case
from tests.peers.kubelet.kept import OTHER_OUTCOMES, is_kept

RECORDING = Path(__file__).with_name("recorded.json.xz")


class Difference(NamedTuple):
    """path: keys joined by spaces. A side that lacks the value has None."""

    path: str
    kubelet: Any
    knarr: Any

    def __str__(self) -> str:
        return f"{self.path}\n  kubelet: {json.dumps(self.kubelet)[:400]}\n  knarr:   {json.dumps(self.knarr)[:400]}"


@cache
def recorded() -> dict[str, Any]:
    """kubelet's side of each case, by name."""
    return json.loads(lzma.decompress(RECORDING.read_bytes()))


def digest(case: Case) -> str:
    """Tells whether a recording is of this version of the case."""
    return hashlib.sha256(repr(case).encode()).hexdigest()[:12]


def differences(case: str, path: str, kubelet: Any, knarr: Any) -> Iterator[Difference]:
    """Those that are not kept on purpose."""
    if kubelet == knarr or is_kept(case, path, kubelet, knarr):
        return
    if isinstance(kubelet, dict) and isinstance(knarr, dict):
        for key in sorted(kubelet.keys() | knarr.keys()):
            yield from differences(case, f"{path} {key}".strip(), kubelet.get(key), knarr.get(key))
    else:
        yield Difference(path, kubelet, knarr)


def comparable_status(status: dict[str, Any]) -> dict[str, Any]:
    """The status with its lists by name, and their order as a value of its own."""
    result = dict(status)
    for field in ("conditions", "initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"):
        result[field] = {entry.get("name") or entry["type"]: entry for entry in status.get(field) or ()}
        result[f"order of {field}"] = list(result[field])
    return result


def outcome(status: dict[str, Any]) -> tuple[str, str]:
    """In the form of OTHER_OUTCOMES."""
    state = next((each["state"] for each in status.get("containerStatuses", ())), {})
    return status["phase"], state.get("waiting", {}).get("reason") or "".join(state)


def compare_case(name: str, kubelet: dict[str, Any], knarr: dict[str, Any]) -> Iterator[Difference]:
    if name in OTHER_OUTCOMES:
        theirs, ours = (outcome(side["steps"][-1]["pod"]["status"]) for side in (kubelet, knarr))
        if ours != OTHER_OUTCOMES[name] or ours == theirs:
            yield Difference(f"outcome, which should be {OTHER_OUTCOMES[name]} only for knarr", theirs, ours)
        return
    for expected, actual in zip(kubelet["steps"], knarr["steps"], strict=True):
        yield from differences(name, "", _comparable(expected), _comparable(actual))
        if "never reached" in expected:
            yield Difference("never reached", expected["never reached"], actual.get("never reached"))


def _comparable(observation: dict[str, Any]) -> dict[str, Any]:
    """The runtime's records are only the input of the suite's tests: the two remove old ones at different times."""
    result = {key: value for key, value in observation.items() if key not in ("pod", "runtime")}
    result["events"] = dict.fromkeys(observation["events"], True)
    return result | {"status": comparable_status(observation["pod"]["status"])}
