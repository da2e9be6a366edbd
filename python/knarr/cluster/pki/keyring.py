"""The cryptography of a key rotation: makes its stages, and brings a host's keys and CA files in line with a stage.

Hosts follow a state only if it is signed with a trusted CA's key. The old CA also signs the new CA's key, and
servers send that cross-signed certificate after their own. So a client that read the old CA once, as client-go does,
still trusts the servers. The reverse does not hold: the new CA does not sign the old CA's key.
"""

import base64
import datetime
import json
import os
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.serialization import load_pem_private_key, load_pem_public_key

from knarr.cluster.config import write_private
from knarr.cluster.pki import authorities
from knarr.cluster.pki.authorities import read_key
from knarr.cluster.pki.rotation_state import (
    CA,
    FILE,
    RETIRED,
    SERVICE_ACCOUNT,
    SIGNING,
    STAGES,
    TRUSTED,
    Rotation,
    parse,
    read_local,
)
from knarr.kits.crypto.certificates import (
    CLOCK_SKEW,
    find_ca_for_key,
    is_issued_by,
    make_key,
    parse_certificate,
    pem_of,
    pem_of_key,
    pem_of_public_key,
)
from knarr.kits.crypto.pem import pem_blocks
from knarr.kits.system.presence import exists
lazy from knarr.cluster.documents import SignedRotation

# A client that trusts only an old CA keeps working for this many rotations. rustls follows at most six intermediates.
CHAIN_MAX = 4
SEAL_LABEL = b"knarr rotation seal 1"
SIGNATURE_PREFIX = b"knarr rotation state 1\n"  # Domain separation: a state's signature cannot serve in a certificate.
NONCE_BYTES = 12
ECDSA = ec.ECDSA(hashes.SHA256())


class MissedKeyError(Exception):
    """The cluster has replaced a key without this master."""


def first_stage(pki: Path, keys: Sequence[str], before: Rotation | None) -> Rotation:
    """Begin a rotation of `keys`, and return the state of its first stage. Raises Refusal."""
    old_key = read_key(pki / "ca.key")
    secrets = {}
    bundle = (pki / "ca.crt").read_text()
    if before is not None:  # ca.crt may still list CAs that the previous rotation has retired.
        bundle = without_retired_cas(bundle, before)
    state = Rotation(
        serial=serial_after(before),
        stage=TRUSTED,
        started=int(time.time()),
        keys=list(keys),
        authorities=pem_blocks(bundle),
        token_keys=[pem_of_public_key(read_key(pki / "sa.key"))],
        raft_authorities=[],
        front_proxy_authorities=[],
        chain=before.chain if before else [],
        retired=before.retired if before else [],
        sealed="",
    )
    if SERVICE_ACCOUNT in keys:
        secrets["sa.key"] = make_key()
        state = replace(state, token_keys=[*state.token_keys, pem_of_public_key(secrets["sa.key"])])
    if CA in keys:
        secrets["ca.key"] = make_key()
        state = _with_new_authority(state, find_ca_for_key(bundle, old_key), old_key, secrets["ca.key"])
    plain = json.dumps({name: pem_of_key(key).decode() for name, key in secrets.items()}).encode()
    nonce = os.urandom(NONCE_BYTES)
    return replace(state, sealed=base64.b64encode(nonce + _cipher(old_key).encrypt(nonce, plain, None)).decode())


def _with_new_authority(
    state: Rotation, old: x509.Certificate, old_key: ec.EllipticCurvePrivateKey, key: ec.EllipticCurvePrivateKey
) -> Rotation:
    now = datetime.datetime.now(datetime.UTC)
    name = f"kubernetes@{state.serial}"  # Verifiers tell the CAs of a chain apart by their names.
    start = now - CLOCK_SKEW
    new = authorities.self_signed_authority(name, key, start, now + datetime.timedelta(days=authorities.AUTHORITY_DAYS))
    link = authorities.signed_authority(name, key, start, old.not_valid_after_utc, old.subject, old_key)
    links = [each for each in state.chain if parse_certificate(each).not_valid_after_utc > now]
    pairs = ((old, old_key), (new, key))
    return replace(
        state,
        authorities=[*state.authorities, pem_of(new)],
        raft_authorities=[pem_of(authorities.RAFT.certificate(*pair)) for pair in pairs],
        front_proxy_authorities=[pem_of(authorities.FRONT_PROXY.certificate(*pair)) for pair in pairs],
        chain=[pem_of(link), *links][:CHAIN_MAX],
    )


def next_stage(state: Rotation) -> Rotation:
    """Advance a rotation that is not in its last stage."""
    stage = STAGES[STAGES.index(state.stage) + 1]

    def listed(key: str, before: list[str]) -> list[str]:
        if key not in state.keys or stage not in (SIGNING, RETIRED):
            return before
        return [before[-1], *before[:-1]] if stage == SIGNING else before[:1]

    is_retiring = stage == RETIRED and CA in state.keys
    return replace(
        state,
        serial=serial_after(state),
        stage=stage,
        authorities=listed(CA, state.authorities),
        raft_authorities=listed(CA, state.raft_authorities),
        front_proxy_authorities=listed(CA, state.front_proxy_authorities),
        token_keys=listed(SERVICE_ACCOUNT, state.token_keys),
        retired=[*state.authorities[1:], *state.front_proxy_authorities[1:]] if is_retiring else state.retired,
        sealed="" if stage == RETIRED else state.sealed,
    )


def serial_after(state: Rotation | None) -> int:
    """The next serial. It is based on the clock, so that it still increases after a snapshot is restored."""
    return max(int(time.time()), state.serial + 1 if state else 0)


def _cipher(authority_key: ec.EllipticCurvePrivateKey) -> AESGCM:
    return AESGCM(authorities.derived_bytes(authority_key, SEAL_LABEL, 32))


def sign_state(pki: Path, state: Rotation) -> str:
    """Sign a state with the CA's key, and return the document. Raises Refusal."""
    text = json.dumps(asdict(state))
    signature = read_key(pki / "ca.key").sign(SIGNATURE_PREFIX + text.encode(), ECDSA)
    signed: SignedRotation = {"state": text, "signature": base64.b64encode(signature).decode()}
    return json.dumps(signed)


def verify_state(pki: Path, document: str) -> Rotation:
    """Parse a rotation document, and verify that a trusted CA or its successor signed it. Raises ValueError."""
    state = parse(document)
    signed: SignedRotation = json.loads(document)
    if not isinstance(signed.get("signature"), str) or not _is_list_of_texts(state.chain):
        raise ValueError("it is not the state of a rotation")
    trusted = x509.load_pem_x509_certificates((pki / "ca.crt").read_bytes())
    for link in map(parse_certificate, reversed(state.chain)):
        if any(is_issued_by(link, each) for each in trusted):
            trusted.append(link)
    if not any(_has_signed(each, signed) for each in trusted):
        raise ValueError("the cluster's CA has not signed it")
    return state


def _is_list_of_texts(value: object) -> bool:
    return isinstance(value, list) and all(isinstance(each, str) for each in value)


def _has_signed(authority: x509.Certificate, signed: SignedRotation) -> bool:
    """Whether this CA's key has signed the state. Raises ValueError if the signature is not base64."""
    key = authority.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        return False
    try:
        key.verify(base64.b64decode(signed["signature"]), SIGNATURE_PREFIX + signed["state"].encode(), ECDSA)
    except InvalidSignature:
        return False
    return True


def save_state_if_newer(pki: Path, document: str, is_master: bool) -> None:
    """Save a document if it is newer than this host's state.

    Raises ValueError if the document is invalid. Also raises MissedKeyError, OSError.
    """
    state = verify_state(pki, document)
    before = read_local(pki)
    if before is not None and before.serial >= state.serial:
        return
    if is_master and (lacking := _unlisted_key_files(pki, state)):
        trusted_by_key_file = {"ca.key": (state.authorities, "ca.crt"), "sa.key": (state.token_keys, "sa.pub")}
        listed, file = trusted_by_key_file[lacking[0]]
        if listed[0] not in pem_blocks((pki / file).read_text()):
            raise MissedKeyError(f"the cluster has replaced {lacking[0]} while this master was away")
        raise ValueError(f"it is older than {pki / lacking[0]}")
    write_private(pki / FILE, document.encode())


def _public_keys(state: Rotation) -> dict[str, list[object]]:
    """The trusted public keys, by the file name of their private key."""
    return {
        "sa.key": [load_pem_public_key(each.encode()) for each in state.token_keys],
        # The CA's key is last, because it unseals the other keys.
        "ca.key": [parse_certificate(each).public_key() for each in state.authorities],
    }


def _unlisted_key_files(pki: Path, state: Rotation) -> list[str]:
    """The key files on this master that hold a key that is missing from `state`."""
    return [file for file, listed in _public_keys(state).items() if read_key(pki / file).public_key() not in listed]


def apply_local_state(pki: Path, is_master: bool) -> Rotation | None:
    """Write the CA and key files from this host's copy of the rotation state, and return that state.

    The files are usable after each single write. Raises Refusal, OSError.
    """
    state = read_local(pki)
    if state is None:
        return None
    if is_master and not all(exists(pki / file) for file in ("ca.key", "sa.key")):
        return None  # The caller reports the missing key.
    if is_master and _unlisted_key_files(pki, state):
        return None  # The keys were replaced outside of a rotation.
    write_if_changed(pki / "ca.crt", trusted_ca_bundle(pki, state))
    if is_master:
        write_if_changed(pki / "sa.pub", "".join(state.token_keys))
        unsealed = _decrypt_new_keys(read_key(pki / "ca.key"), state)
        for file, listed in _public_keys(state).items():
            if file in unsealed and load_pem_private_key(unsealed[file].encode(), None).public_key() == listed[0]:
                write_if_changed(pki / file, unsealed[file])
    return state


def trusted_ca_bundle(pki: Path, state: Rotation) -> str:
    """The CAs of a state (PEM). If this host has extended a CA's validity, the extended copy is kept."""
    present = []
    with suppress(FileNotFoundError, ValueError):
        present = x509.load_pem_x509_certificates((pki / "ca.crt").read_bytes())

    def extended_copy(block: str) -> str:
        listed = parse_certificate(block)
        longer = (
            each
            for each in present
            if authorities.covers_key_and_validity(each, listed)
            and not authorities.covers_key_and_validity(listed, each)
        )
        return next(map(pem_of, longer), block)

    return "".join(map(extended_copy, state.authorities))


def _decrypt_new_keys(authority_key: ec.EllipticCurvePrivateKey, state: Rotation) -> dict[str, str]:
    """Decrypt the new private keys, by file name. Returns nothing once the CA's key has been replaced."""
    sealed = base64.b64decode(state.sealed)
    with suppress(InvalidTag):
        if sealed:
            return dict(json.loads(_cipher(authority_key).decrypt(sealed[:NONCE_BYTES], sealed[NONCE_BYTES:], None)))
    return {}


def attach_chain(path: Path, state: Rotation | None) -> None:
    """Append the cross-signed CAs to a certificate file. A client then trusts it even with only an earlier CA."""
    leaf = pem_blocks(path.read_text())[0]
    chain = state.chain if state else []
    issuer = parse_certificate(leaf).issuer
    start = next((at for at, link in enumerate(chain) if parse_certificate(link).subject == issuer), len(chain))
    write_if_changed(path, "".join((leaf, *chain[start:])))


def without_retired_cas(bundle: str, state: Rotation) -> str:
    """Remove the retired CAs from a bundle. They are matched by key, because each master signs its own copy."""
    retired = [parse_certificate(each).public_key() for each in state.retired]
    for block in pem_blocks(bundle):
        with suppress(ValueError):
            if parse_certificate(block).public_key() in retired:
                bundle = bundle.replace(block, "").replace(block.rstrip(), "")
    return bundle


def write_if_changed(path: Path, text: str) -> None:
    if not exists(path) or path.read_bytes() != text.encode():
        write_private(path, text.encode())
