"""The error for a user when something cannot be done: one line with the reason, and one with what to do."""

import errno
import os

from knarr.kits.text.printing import with_label

JOIN_AGAIN = (
    "run `knarr join` again, with the command that `knarr token create --print-join-command` prints on a master;"
    " volumes stay"
)
RENUMBERED_HINT = (
    "If the network was renumbered, run `knarr down` on one master, then `knarr up` with a new --api-address and"
    " --load-balancer-pool"
)
JOIN_AS_MASTER = (
    "run `knarr join --master`, with the command that `knarr token create --master --print-join-command` prints on a"
    " working master; volumes stay"
)


class Refusal(Exception):
    """An error that the user can fix. For several problems, the message and the hint have one line per problem."""

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.message = message  # What went wrong, on one line and without a full stop.
        self.hint = hint  # What to do about the refusal.

    def split(self) -> list[Refusal]:
        """One Refusal for each of its problems."""
        messages, hints = self.message.split("\n"), self.hint.split("\n")
        if len(messages) == len(hints) > 1:
            return [Refusal(*each) for each in zip(messages, hints, strict=True)]
        return [self]

    def text(self) -> str:
        """The lines for standard error: `error: ...` and, if there is one, `hint: ...`."""
        if len(problems := self.split()) > 1:
            return "\n".join(each.text() for each in problems)
        return with_label("error", self.message) + ("\n" + with_label("hint", self.hint) if self.hint else "")


def os_error_refusal(cause: OSError, fallback: str | os.PathLike[str] = "") -> Refusal:
    """Convert a system error to a message for the user. `fallback` is the path to show if the error has none."""
    named: str | bytes | os.PathLike[str] = fallback if cause.filename is None else cause.filename
    why = cause.strerror or str(cause)
    return Refusal(f"{os.fsdecode(named)}: {why}" if named else why, HINTS.get(cause.errno or 0, "check what is there"))


HINTS = {
    errno.ENOSPC: "free some space there",
    errno.EDQUOT: "free some space there",
    errno.ENOENT: "name an existing one",
    errno.EISDIR: "name a file",
    errno.EACCES: "check its mode and owner",
    errno.EPERM: "check its mode and owner",
    errno.EROFS: "its file system is mounted read-only",
    errno.EMFILE: "raise the limit of open files: ulimit -n",
    errno.ENFILE: "this machine has too many open files",
    errno.ENOMEM: "free memory",
    errno.EAGAIN: "raise the limit of processes: ulimit -u",
}
