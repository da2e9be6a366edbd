"""Parses a command line as Go programs do, and finds the flags that nothing has read."""

from collections.abc import Sequence
from typing import Final

from knarr.cluster.refusal import Refusal

_BOOLEANS: Final = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}


def unsupported(flag: str, reason: str = "") -> Refusal:
    message = f"--{flag} is not supported" + (f": {reason}" if reason else "")
    return Refusal(message, "docs/reference/envtest-flags.md lists the flags that knarr obeys")


def parse_boolean(flag: str, text: str) -> bool:
    if text.strip().lower() not in _BOOLEANS:
        raise Refusal(f"--{flag} must be true or false, not {text!r}")
    return _BOOLEANS[text.strip().lower()]


class Flags:
    """Each flag can be read once. All methods raise Refusal."""

    def __init__(self, arguments: Sequence[str]) -> None:
        self.unread: dict[str, list[str]] = {}
        words = [word for word in arguments if word]  # envtest's templates leave empty arguments.
        while words:
            word = words.pop(0)
            if not word.startswith("-"):
                raise Refusal(f"unexpected argument {word!r}")
            name, equals, value = word.lstrip("-").partition("=")
            if not equals:
                value = words.pop(0) if words and not words[0].startswith("-") else "true"
            self.unread.setdefault(name.replace("_", "-"), []).append(value)

    def text(self, name: str, default: str = "") -> str:
        return self.unread.pop(name, [""])[-1] or default

    def required(self, name: str) -> str:
        if not (value := self.text(name)):
            raise Refusal(f"--{name} is required")
        return value

    def items(self, name: str) -> list[str]:
        """The values of a flag that can be repeated, or written with commas."""
        return [item.strip() for value in self.unread.pop(name, ()) for item in value.split(",") if item.strip()]

    def switches(self, name: str) -> dict[str, bool]:
        """The values of a flag such as --feature-gates=A=true,B=false."""
        pairs = (item.partition("=") for item in self.items(name))
        return {key.strip(): parse_boolean(f"{name}={key}", value or "true") for key, _, value in pairs}

    def number(self, name: str, default: int, allowed: range = range(1 << 31)) -> int:
        text = self.text(name, str(default))
        if not text.isdecimal() or int(text) not in allowed:
            raise Refusal(f"--{name} must be a number from {allowed[0]} to {allowed[-1]}, not {text!r}")
        return int(text)

    def accept_only(self, name: str, supported: bool | str) -> None:
        text = self.text(name, str(supported))
        if (parse_boolean(name, text) if isinstance(supported, bool) else text) != supported:
            raise unsupported(f"{name}={text}", f"it can only be {str(supported).lower()}")

    def http_address(self, name: str) -> tuple[str, int]:
        url = self.required(name)
        host, _, port = url.removeprefix("http://").rstrip("/").rpartition(":")
        if not url.startswith("http://") or "," in url or not port.isdecimal() or int(port) > 65535:
            raise unsupported(f"{name}={url}", "it must be one URL of the form http://HOST:PORT")
        return host.strip("[]"), int(port)

    def reject_unread(self) -> None:
        if self.unread:
            first, *others = self.unread
            raise unsupported(first, "neither is --" + ", nor --".join(others) if others else "")
