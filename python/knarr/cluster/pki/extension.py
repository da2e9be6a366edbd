"""Extends the dates of the cluster's CA, and brings the extended copy to all hosts and pods.

A master's server may not be running when the CA is extended, so the extension leaves a marker file. The server later
publishes the extended CA as the next rotation state, with the same keys and stage. Hosts and controllers follow that
state as in any rotation.
"""

import time
from dataclasses import replace
from pathlib import Path

from cryptography import x509

from knarr.cluster.config import write_private
from knarr.cluster.pki import credentials, keyring
from knarr.cluster.pki.authorities import extend_validity, read_key
from knarr.cluster.pki.rotation_state import EXTENDED_MARK, RETIRED, Rotation, read_local
from knarr.kits.crypto.certificates import pem_of, pem_of_public_key
from knarr.kits.crypto.pem import pem_blocks


def extend_authority(pki: Path) -> None:
    """Make a master's CA valid at the present time, after it has expired, or after a start with a wrong clock.

    Raises Refusal.
    """
    authority, key = credentials.signing_authority(pki)
    if (longer := extend_validity(authority, key)) != authority:
        trusted = x509.load_pem_x509_certificates(credentials.read_ca_bundle(pki).encode())
        text = "".join(pem_of(longer if each == authority else each) for each in trusted)
        write_private(pki / EXTENDED_MARK, b"")  # Write the mark first, so that a crash cannot lose it.
        write_private(pki / "ca.crt", text.encode())


def unpublished_state(pki: Path) -> Rotation | None:
    """The next rotation state, which has this master's extended CA; None if the current state already has that CA.

    Raises Refusal, OSError.
    """
    state, authorities = read_local(pki), pem_blocks(credentials.read_ca_bundle(pki))
    if state is not None:
        successor = replace(state, serial=keyring.serial_after(state), authorities=authorities)
        return successor if authorities != state.authorities else None
    return Rotation(
        serial=keyring.serial_after(None),
        stage=RETIRED,
        started=int(time.time()),
        keys=[],
        authorities=authorities,
        token_keys=[pem_of_public_key(read_key(pki / "sa.key"))],
        raft_authorities=[],
        front_proxy_authorities=[],
        chain=[],
        retired=[],
        sealed="",
    )
