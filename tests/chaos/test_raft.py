"""Goal: the dictionary in docs/guides/raft.md works as described: several processes share it, and nothing is lost when
one dies.

Method: the document's program runs in three processes, which get commands over standard input. The leader is killed
(SIGKILL) while another one writes.
"""

import json
import re
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.polling import eventually

ROOT = Path(__file__).parents[2]
# Like the program in the document, but it takes commands from standard input and answers each line.
SERVE = """
    for line in sys.stdin:
        try:
            print(json.dumps(eval(line)), flush=True)
        except Exception as error:
            print(json.dumps([type(error).__name__]), flush=True)
"""


class Process:
    """One process with a member."""

    def __init__(self, program: Path, *arguments: str) -> None:
        self.child = subprocess.Popen(
            [sys.executable, str(program), *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def ask(self, expression: str) -> Any:
        assert self.child.stdin and self.child.stdout
        self.child.stdin.write(expression + "\n")
        self.child.stdin.flush()
        return json.loads(self.child.stdout.readline())


def free_address() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def example() -> str:
    found = re.search(r"```python\n(import json.*?)```", (ROOT / "docs/guides/raft.md").read_text(), re.S)
    assert found
    return found[1]


def test_the_example_is_short() -> None:
    assert len(example().splitlines()) <= 40


@pytest.fixture
def processes(tmp_path: Path) -> Any:
    program = tmp_path / "shared.py"
    program.write_text(example().rstrip() + SERVE)
    started: list[Process] = []

    def start(name: str, address: str, *invitation: str) -> Process:
        started.append(Process(program, str(tmp_path / name), name, address, *invitation))
        return started[-1]

    yield start
    for process in started:
        process.child.kill()
        process.child.wait()


def test_three_processes_share_a_dictionary_and_one_is_killed(processes: Any) -> None:
    addresses = {name: free_address() for name in "abc"}
    members = {"a": processes("a", addresses["a"])}
    for name in "bc":
        invitation = members["a"].ask(f"shared.member.invite({name!r}, {addresses[name]!r}).hex()")
        members[name] = processes(name, addresses[name], invitation)
    eventually(lambda: sum(member["voter"] for member in members["a"].ask("shared.member.members()")) == 3)
    members["b"].ask("shared.update(color='blue', size=3)")
    assert members["c"].ask("dict(shared)") == {"color": "blue", "size": 3}

    leader = next(name for name, member in members.items() if member.ask("shared.member.leads()"))
    members.pop(leader).child.kill()
    one, other = members.values()
    for number in range(20):
        assert one.ask(f"shared.__setitem__('n{number}', {number})") is None
    assert other.ask("len(shared)") == 22
    changes = other.ask("[change.key for change in shared.member.watch('n', since=1, seconds=0.2)]")
    assert changes == [f"n{number}" for number in range(20)]

    # It catches up with what it missed.
    back = processes(leader, addresses[leader])
    assert back.ask("shared['n19']") == 19
    assert back.ask("shared['nothing']") == ["KeyError"]
