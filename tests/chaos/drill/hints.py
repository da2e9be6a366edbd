"""Reads a hint as a person would: which steps it offers, in which order, and on what condition."""

import re
from collections.abc import Collection
from typing import NamedTuple

PHYSICAL = {
    "free space": r"\bfree (?:up |some |disk )*space|\bmake room\b",
    "set the clock": r"\b(?:set|correct|check) (?:the|this host's|its) clock",
    "delete the file": r"\bdelete that file\b",
}
ONLY_LOOKS = ("status", "check", "why", "get", "describe", "logs", "member list", "keys status", "certs check")
IF_LOST = re.compile(r"\b(?:if|unless)\b.*\b(?:lost|gone|for good|never|no other master|none of)\b", re.IGNORECASE)
IF_MOVED = re.compile(r"\bif\b.*\b(?:addresses have changed|new addresses|have moved)\b", re.IGNORECASE)
CLAUSE_END = re.compile(r"(?:[.;]|, or) (?=[^`]*(?:`[^`]*`[^`]*)*$)")  # outside of backticks
EVERYWHERE = re.compile(r"\b(?:every|each|all) hosts?\b")
RESTORE_FLAG = re.compile(r"--(?:stop-pods|again|node|from)\b")
SOURCE = re.compile(r"\b([0-9a-f]{8}|pvc-\S+) [^(;]*\([^)]*?([\d.]+) (\w+)\)")  # its id, and its size with the unit
UNITS = ("B", "KiB", "MiB", "GiB")
ON_A_MASTER = re.compile(r"\bon (?:a|another|one|a working|any) master\b|\bon another\b", re.IGNORECASE)


class Advice(NamedTuple):
    """One step. words: of a command, without `knarr`, or a key of PHYSICAL. clause: the text around it."""

    words: tuple[str, ...]
    clause: str

    @property
    def physical(self) -> bool:
        return self.words[0] in PHYSICAL

    @property
    def deletes_volumes(self) -> bool:
        return self.words[0] in ("reset", "leave") or "--purge" in self.words

    @property
    def only_if_lost(self) -> bool:
        return bool(IF_LOST.search(self.clause))

    @property
    def only_if_moved(self) -> bool:
        return bool(IF_MOVED.search(self.clause))


def from_help(text: str) -> Advice:
    """The command that a help text describes, with its placeholders."""
    usage, _, description = text.partition("\n")
    words = [word.removesuffix("...") for word in usage.split()[2:] if not word.startswith("[")]
    return Advice(tuple(words), " ".join(description.partition("Options:")[0].split()))


def complaint(err: str) -> tuple[str, str]:
    """The message and the hint in a command's error output. Of several errors, the owner takes the first."""
    err = re.split(r"(?<=\n)(?=error: )", err[max(err.find("error: "), 0) :])[0]
    before, _, hint = err.rpartition("hint:") if "hint:" in err else (err, "", "")
    lines = before.strip().splitlines()
    return lines[-1].removeprefix("error: ") if lines else "", " ".join(hint.split())


def restore_flags(hint: str) -> list[str]:
    """The flags that the hint of `knarr volume restore` asks for."""
    return RESTORE_FLAG.findall(hint)


def largest_source(message: str, copies: Collection[str] = ()) -> str:
    """The id of the owner's data among those that a restore offers, or "". A new, almost empty volume does not have
    it, and neither do the backups of the clusters in `copies`."""
    offered = "; ".join(part for part in message.split("; ") if not any(each in part for each in copies))
    sizes = {name: float(number) * 1024 ** UNITS.index(unit) for name, number, unit in SOURCE.findall(offered)}
    return max(sizes, key=sizes.__getitem__, default="")


def advice(hint: str) -> list[Advice]:
    """The steps that change something, in the order of the hint."""
    found: dict[tuple[str, ...], Advice] = {}
    for clause in CLAUSE_END.split(hint):
        steps = [(match.start(), (name,)) for name, text in PHYSICAL.items() if (match := re.search(text, clause))]
        for match in re.finditer(r"`knarr ([^`]+)`", clause):
            if not match[1].startswith(ONLY_LOOKS):
                steps.append((match.start(), _command(match[1].split(), hint)))
        for _, words in sorted(steps):
            found.setdefault(words, Advice(words, clause))
    return list(found.values())


def _command(words: list[str], hint: str) -> tuple[str, ...]:
    """A hint may name `knarr join`, the command that prints it, or both. They are one step."""
    if words[0] == "join" or "--print-join-command" in words:
        return ("join", "--master") if "--master" in hint else ("join",)
    return tuple(words)
