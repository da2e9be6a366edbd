"""The agent's part of following a key rotation; `key_followers.py` shows the order of a host's processes."""

import asyncio
import base64
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from knarr.client.resources import NODES, SECRETS
from knarr.cluster.config import Config
from knarr.cluster.pki import rotation_state
from knarr.cluster.pki.rotation_state import ANNOTATION, NAMESPACE, RENEWED, RETIRED, SECRET, SERVICE_ACCOUNT, SIGNING
from knarr.cluster.refusal import Refusal
from knarr.cluster.roles.key_followers import apply_rotation_document, loaded_serial
from knarr.kits.crypto.pem import key_id
from knarr.kits.polling import Polls
from knarr.kits.tasks import report_healthy
lazy from knarr.agent.agent import Companion
lazy from knarr.client import Informer
lazy from knarr.client.informer import ObjectSink
lazy from knarr.cluster.pki import keyring, renewal

PROCESS_POLL_SECONDS = 0.1  # How often the agent checks the other processes.
PROCESS_SECONDS_MAX = 30.0  # After this time, the agent reports any process that has not loaded the keys.
RECHECK_SECONDS = 30.0  # Check periodically, because a recreated Node has lost its annotation.


async def follow_key_rotations(
    config: Config, companion: Companion, listener: Callable[[dict[str, Any]], None]
) -> None:
    """Follow rotations until cancelled, and close the node's port to removed hosts. `listener` gets the Secret."""
    changed = asyncio.Event()

    def on_secret(_event: str, secret: dict[str, Any], _before: dict[str, Any] | None) -> None:
        for key, value in (secret.get("data") or {}).items():
            if key.startswith("removed-") and (valid_from := base64.b64decode(value)).isdigit():
                companion.credentials.revoke(key.partition(".")[2], min(int(valid_from), 1 << 62))
        listener(secret)
        changed.set()

    sink = ObjectSink(on_secret)
    informer = Informer(companion.client, SECRETS, sink, namespace=NAMESPACE, field_selector=f"metadata.name={SECRET}")
    watching = asyncio.create_task(informer.run())
    try:
        seen = ""
        while not watching.done():
            changed.clear()
            document = rotation_state.rotation_document(sink.objects.get((NAMESPACE, SECRET)))
            if document and (document != seen or not _is_serial_reported(config, companion)):
                await _follow_document(config, companion, document)
                seen = document
            report_healthy()
            with suppress(TimeoutError):
                async with asyncio.timeout(RECHECK_SECONDS):
                    await changed.wait()
        watching.result()
    finally:
        watching.cancel()


def _is_serial_reported(config: Config, companion: Companion) -> bool:
    state = rotation_state.read_local(config.paths.pki)
    return state is None or companion.node()["metadata"].get("annotations", {}).get(ANNOTATION) == str(state.serial)


async def _follow_document(config: Config, companion: Companion, document: str) -> None:

    if document == rotation_state.local_document(config.paths.pki) and _is_serial_reported(config, companion):
        return
    if not config.master:
        await asyncio.to_thread(_apply_on_node, config, document)
    elif await asyncio.to_thread(_has_valid_signature, config, document):
        await _await_processes(config, rotation_state.parse(document).serial)
    state = rotation_state.read_local(config.paths.pki)
    if state is None:
        return
    companion.credentials.reload()
    if state.stage != SIGNING:  # Skip renewing tokens in SIGNING: some masters still sign with the old key.
        companion.credentials.renew_tokens(key_id(state.token_keys[0]))
    if state.stage == RENEWED and SERVICE_ACCOUNT in state.keys:
        await companion.credentials.wait_for_renewed_tokens(key_id(state.token_keys[0]))
    await companion.client.patch(
        NODES, config.node_name, {"metadata": {"annotations": {ANNOTATION: str(state.serial)}}}
    )


def _apply_on_node(config: Config, document: str) -> None:
    apply_rotation_document(config, document)
    state = rotation_state.read_local(config.paths.pki)
    if state is not None and state.stage in (RENEWED, RETIRED) and not renewal.has_current_issuer(config):
        renewal.renew(config, due=False)


def _has_valid_signature(config: Config, document: str) -> bool:
    try:
        keyring.verify_state(config.paths.pki, document)
    except ValueError:
        return False  # The server logs the invalid document.
    return True


async def _await_processes(config: Config, serial: int) -> None:
    """Wait until the server and the controllers have loaded the rotation state `serial`. Raises Refusal on timeout."""
    async for _ in Polls(PROCESS_SECONDS_MAX, PROCESS_POLL_SECONDS):
        behind = [role for role in ("server", "controllers") if loaded_serial(config, role) < serial]
        if not behind:
            return
    raise Refusal(f"the keys are not loaded by the {behind[0]}: see {config.paths.log(behind[0])}", "")
