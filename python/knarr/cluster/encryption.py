"""Implements `knarr secrets`, and handles the key file in joins and backups.

The commands only begin a change of the key, and wait. The masters carry the change out (apiserver/encryption).
"""

import tempfile
from pathlib import Path
from typing import cast

from knarr.client.errors import ApiError
from knarr.cluster.api.admin_client import call, require_master, translate_api_errors
from knarr.cluster.config import Config
from knarr.cluster.pki.key_file import check_key_directory, key_file, translate_key_file_errors
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say, wait_until
from knarr.files import encryption_file
from knarr.kits.deadline import Deadline
from knarr.kits.polling import Polls
from knarr.kits.system.paths import make_directory
lazy from knarr.cluster.documents import EncryptionStatus

PATH = "/knarr/v1/encryption"
# The longest wait without progress. Purging old values from the store's files takes as long as a snapshot.
STEP_SECONDS_MAX = 600.0
# How long a blocking problem must last before it is reported. It may be transient: masters retry every second, and a
# new leader briefly sees the others as down.
BLOCKED_SECONDS_MAX = 5.0
BACKGROUND_HINT = "the masters continue by themselves; `knarr secrets status` shows how far they are"
ETCD_NOTE = "etcd is compacted, but its files keep old values for some time; see docs/operating/encryption.md"


def backup_keys(config: Config) -> bytes | None:
    """The key file for a backup, if there is one. Call this after saving the store. Raises Refusal, OSError."""
    with translate_key_file_errors():
        keys = key_file(config).load()
    return encryption_file.render(keys) if keys else None


def restore_keys(config: Config, content: bytes) -> None:
    """Add the keys of a backup or of another master to this host's key file. Raises Refusal, OSError."""
    check_key_directory(config)
    make_directory(config.paths.pki, 0o700)
    file = key_file(config)
    # Put the copy beside the key file, so that the keys never touch another disk.
    with (
        translate_key_file_errors(),
        tempfile.NamedTemporaryFile(dir=file.path.resolve().parent, prefix=".keys-") as copy,
    ):
        copy.write(content)
        copy.flush()
        file.add(encryption_file.read_keys(Path(copy.name)))


def status(config: Config) -> EncryptionStatus:
    """The response of GET /knarr/v1/encryption. Raises Refusal."""
    require_master(config)
    with translate_api_errors("cannot read the state of the encryption"):
        return cast("EncryptionStatus", call(config, "GET", PATH))


def enable(config: Config, say: Say) -> EncryptionStatus:
    """Encrypt all Secrets, and wait until no master has an unencrypted copy. Raises Refusal."""
    require_master(config)
    with translate_api_errors("cannot enable encryption", "see docs/operating/encryption.md"):
        call(config, "POST", f"{PATH}/enable", {})
    state = await_key_change(config, say)
    copies: list[str] = []
    for _ in Polls(Deadline(BLOCKED_SECONDS_MAX), 0.2):
        if copies:  # The masters are checking their files again.
            state = status(config)
        copies = [f"{path} on {each['name']}" for each in state["masters"] for path in each["plainCopies"]]
        if not copies:
            return state
    raise Refusal(
        f"Secrets are encrypted, but these older copies may hold them in plain form: {', '.join(copies)}",
        "make a new backup, then delete them or move them to a safe place",
    )


def rotate(config: Config, say: Say) -> EncryptionStatus:
    """Change the key. If a change is already in progress, wait for that change instead. Raises Refusal."""
    if not status(config)["enabled"]:
        raise Refusal("Secrets are not encrypted", "run `knarr secrets enable`")
    with translate_api_errors("cannot rotate the key", "see docs/operating/encryption.md"):
        if not call(config, "POST", f"{PATH}/rotate", {})["begun"]:
            say("continuing the change that began earlier; run the command again for another key")
    return await_key_change(config, say)


def await_key_change(config: Config, say: Say) -> EncryptionStatus:
    state: EncryptionStatus = {}
    deadline, grace = Deadline(STEP_SECONDS_MAX), Deadline(BLOCKED_SECONDS_MAX)

    def pending() -> str:
        try:
            state.update(cast("EncryptionStatus", call(config, "GET", PATH)))
        except ApiError as error:
            if error.code != 503:
                raise Refusal(error.message, BACKGROUND_HINT) from None
            return error.message
        except Refusal as refusal:
            raise Refusal(refusal.message, BACKGROUND_HINT) from None
        if state["finished"]:
            return ""
        cause = remaining_work(state)
        refusal_due = blocking_problem(config, state)
        deadline.progress(cause)
        grace.progress((cause, refusal_due and refusal_due.message))
        # Masters that are neither down nor failing still make progress.
        working = any(each["pending"] and not each["down"] and not each["problem"] for each in state["masters"])
        failing = any(each["problem"] for each in state["masters"])
        if refusal_due is not None and (failing or not working) and grace.expired():
            raise refusal_due
        return cause

    wait_until("the masters", pending, deadline, BACKGROUND_HINT, say)
    if config.store:
        say(ETCD_NOTE)
    return state


def remaining_work(state: EncryptionStatus) -> str:
    """What an unfinished change waits for."""
    if stale := state["secrets"]["olderKeys"] + state["secrets"]["plain"]:
        return f"{stale} Secrets are to be rewritten"
    pending = [f"{each['name']} {each['pending']}" for each in state["masters"] if each["pending"]]
    return "; ".join(pending) or "the leader has not confirmed it"


def blocking_problem(config: Config, state: EncryptionStatus) -> Refusal | None:
    """The problem that an administrator must solve before the change can finish, if any."""
    for each in state["masters"]:
        if each["down"]:
            remove = f"knarr host remove {each['name']}"
            return Refusal(
                f"the change to key {state['key']} is not finished: master {each['name']} is down",
                f"start it, or remove it with `{remove}`; the change then finishes by itself",
            )
    return next(iter(master_problems(state).values()), None)


def status_lines(state: EncryptionStatus) -> list[str]:
    """The line about encryption in `knarr status`; empty if the state is unknown."""
    if not state:
        return []
    summary = "encrypted" if state["finished"] else "the key is changing; see `knarr secrets status`"
    return [f"secrets     {summary if state['enabled'] else 'not encrypted; see `knarr secrets enable`'}"]


def master_problems(state: EncryptionStatus) -> dict[str, Refusal]:
    """The problem that each master reports, such as a lost key file, which would prevent its next start."""
    problems = {each["name"]: each["problem"] for each in state.get("masters", ()) if each["problem"]}
    return {
        name: Refusal(f"master {name}: {text}", f"run `knarr status` on {name}; see docs/operating/encryption.md")
        for name, text in problems.items()
    }
