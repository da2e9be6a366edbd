"""A sequence of steps with the state after each, and its form in a file."""

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from tests.peers.oracle.histories.stage import Step
from tests.peers.oracle.histories.state import State, differences

SAMPLE = Path(__file__).with_name("sample.jsonl")


@dataclass
class History:
    seed: int
    steps: list[Step] = field(default_factory=list)
    states: list[State] = field(default_factory=list)

    def first(self, count: int) -> History:
        return History(self.seed, self.steps[:count], self.states[:count])


def write(path: Path, histories: Iterable[History]) -> None:
    """One line for each step, with the values that it changed."""
    with path.open("w") as out:
        for history in histories:
            for step, before, after in zip(history.steps, [{}, *history.states], history.states, strict=False):
                changed = {key: value for key, (_, value) in differences(before, after).items()}
                print(json.dumps([history.seed, step, changed], separators=(",", ":")), file=out)


def read(path: Path) -> list[History]:
    found: dict[int, History] = {}
    for seed, step, changed in map(json.loads, path.read_text().splitlines()):
        history = found.setdefault(seed, History(seed))
        state = (history.states[-1] if history.states else {}) | changed
        history.steps.append(step)
        history.states.append({key: value for key, value in state.items() if value is not None})
    return list(found.values())
