"""The backups of claims, which restic reads without knarr.

`restic init` tunes its key so that each later start of restic takes half a second of CPU time, and one backup starts
it several times. So the tester creates the empty repositories itself, with the cheapest key that the format allows.
Source: restic's design document, "Keys, Encryption and MAC".
"""

import hashlib
import json
import os
import shutil
import tempfile
from base64 import b64encode
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from tests.support.clusters import run

IRREDUCIBLE_POLYNOMIAL = "3da3358b4dc173"


class Backups:
    """The directory of `volume-backup-dir`. A claim is NAMESPACE/NAME."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.password_file = directory.with_suffix(".password")
        directory.mkdir(0o700)
        (directory / "knarr.id").touch()
        self.password_file.touch(0o600)
        self.password_file.write_text(os.urandom(16).hex())

    def prepare(self, claim: str) -> None:
        repository = self.directory / claim
        if repository.exists():
            return
        for name in ("data", "index", "keys", "locks", "snapshots"):
            (repository / name).mkdir(parents=True)
        master_key, salt = os.urandom(64), os.urandom(64)
        user_key = hashlib.scrypt(self.password_file.read_bytes(), salt=salt, n=2, r=1, p=1, dklen=64)
        mac = {"k": _text(master_key[32:48]), "r": _text(master_key[48:])}
        sealed = _seal(user_key, {"encrypt": _text(master_key[:32]), "mac": mac})
        key = json.dumps({"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": _text(salt), "data": _text(sealed)})
        (repository / "keys" / hashlib.sha256(key.encode()).hexdigest()).write_text(key)
        config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": IRREDUCIBLE_POLYNOMIAL}
        (repository / "config").write_bytes(_seal(master_key, config))

    def ids(self, claim: str) -> set[str]:
        return {each.name for each in (self.directory / claim / "snapshots").glob("[0-9a-f]*")}

    def read(self, claim: str, backup: str, name: str) -> str:
        """The text of a file in a backup, or "" if it has none of that name."""
        repository = ("--no-cache", "--no-lock", "-r", self.directory / claim, "-p", self.password_file)
        with tempfile.TemporaryDirectory() as target:
            done = run("restic", *repository, "restore", backup, "--include", name, "--target", target)
            assert done.code == 0, f"restic cannot read the backup {backup} of {claim}: {done.err}"
            return "".join(each.read_text() for each in Path(target).rglob(name))

    def remove(self, namespace: str) -> None:
        if (self.directory / namespace).exists():
            shutil.rmtree(self.directory / namespace)


def _text(data: bytes) -> str:
    return b64encode(data).decode()


def _seal(key: bytes, document: object) -> bytes:
    """AES-256-CTR with Poly1305-AES. key: 32 bytes for the cipher, and 16 each for the MAC's k and r."""
    nonce = os.urandom(16)
    encrypted = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(json.dumps(document).encode())
    pad = Cipher(algorithms.AES(key[32:48]), modes.ECB()).encryptor().update(nonce)
    return nonce + encrypted + Poly1305.generate_tag(key[48:] + pad, encrypted)
