"""The state of a key rotation: which CAs and token keys are trusted, and which of them sign (docs/operating/keys.md).

               rotate                                              retire
    (none or retired) --> trusted ----------> signing ----------> renewed ----------> retired
                          all trust the       masters sign with   nodes and pods get  the old keys
                          new keys too        the new keys        new credentials     are rejected

The state is one signed document in the Secret kube-system/knarr-keys. A stage begins with one write, and only when all
hosts have reached the previous stage. Each host copies the document to its `pki`, and derives its files from that copy
(keyring.py). So after a crash, a host can finish its stage without the cluster. This module loads no cryptography.
"""

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from knarr.kits.crypto.pem import key_id
lazy from knarr.cluster.documents import SignedRotation

NAMESPACE, SECRET, FIELD = "kube-system", "knarr-keys", "rotation"
FILE: Final = "rotation.state"
EXTENDED_MARK: Final = "ca.extended"  # An empty file in a master's `pki`; see extension.py.
ANNOTATION: Final = "knarr.dev/keys"  # A Node's annotation with the serial that its host has loaded.
CA, SERVICE_ACCOUNT = KEYS = ("ca", "service-account")
TRUSTED, SIGNING, RENEWED, RETIRED = STAGES = ("trusted", "signing", "renewed", "retired")


@dataclass(frozen=True, slots=True)
class Rotation:
    """A key rotation's state. Keys and CAs are PEM. In `authorities` and `token_keys`, the first entry signs."""

    serial: int  # Grows with each stage.
    stage: str
    started: int  # In seconds since the epoch.
    keys: list[str]  # Which of KEYS are being replaced; empty if the CA has only ever been extended.
    authorities: list[str]
    token_keys: list[str]
    raft_authorities: list[str]  # In the order of `authorities`; empty if only the signer's Raft CA exists.
    front_proxy_authorities: list[str]  # Ordered like `raft_authorities`.
    chain: list[str]  # Each CA, signed by its predecessor, the newest first.
    retired: list[str]  # Other servers must stop trusting these CAs.
    sealed: str  # The new private keys, encrypted with the old CA key.

    @property
    def old_token_keys(self) -> list[str]:
        """The ids of the keys whose tokens are due for replacement."""
        return [key_id(key) for key in self.token_keys[1:]] if self.stage == RENEWED else []


def parse(document: str) -> Rotation:
    """Parse a rotation document without verifying its signature. Raises ValueError."""
    try:
        signed: SignedRotation = json.loads(document)
        fields = json.loads(signed["state"])
        return Rotation(**{name: fields[name] for name in Rotation.__slots__})
    except KeyError, TypeError, json.JSONDecodeError:
        raise ValueError("it is not the state of a rotation") from None


def secret_value(secret: Mapping[str, Any] | None, key: str) -> str:
    """One value of the Secret; "" if it has none."""
    return base64.b64decode(((secret or {}).get("data") or {}).get(key) or "").decode(errors="replace")


def rotation_document(secret: Mapping[str, Any] | None) -> str:
    return secret_value(secret, FIELD)


def local_document(pki: Path) -> str:
    """This host's copy of the document; "" if it is missing or damaged."""
    try:
        document = (pki / FILE).read_text()
        parse(document)
    except FileNotFoundError, ValueError:
        return ""
    return document


def read_local(pki: Path) -> Rotation | None:
    document = local_document(pki)
    return parse(document) if document else None


def is_switching_keys(pki: Path) -> bool:
    """Whether the masters may have different private keys right now.

    They switch keys in the stage `signing`. The stage `trusted` counts too, because this master can be a stage behind.
    """
    state = read_local(pki)
    return state is not None and state.stage in (TRUSTED, SIGNING)
