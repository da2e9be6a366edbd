"""The files and commands of docs/start/tutorial.md, with the output that it shows."""

import re
from typing import NamedTuple

from tests.support.doc_examples import blocks
from tests.support.programs import ROOT

PAGE = (ROOT / "docs" / "start" / "tutorial.md").read_text()
# What differs between two runs: credentials, generated names, larger counts and ages.
VARYING = re.compile(r"(?<=--token )\S+|(?<=sha256:)\w+|(?<=web-)[\w-]+|(?<=visit )\d\d+|\b\d+ ?s\b")


class Command(NamedTuple):
    machine: str
    text: str
    output: str

    def matches(self, printed: str) -> bool:
        """Whether the page shows this output. `...` stands for any text."""
        shown, printed = (" ".join(VARYING.sub("*", text).split()) for text in (self.output, printed))
        return bool(re.fullmatch(".*".join(re.escape(part.strip()) for part in shown.split("...")), printed))


def files() -> dict[str, str]:
    """The examples that begin with their file's name."""
    return {name: text for text, name in re.findall(r"(?ms)^```\w+\n(# (\S+)\n.*?)^```$", PAGE)}


def sessions() -> list[list[Command]]:
    """The commands of each `console` block."""
    command = re.compile(r"(?m)^(\w+)\$ (.+)\n((?:(?!\w+\$ ).*\n)*)")
    return [[Command(*each) for each in command.findall(block)] for block in blocks("tutorial.md", "console")]
