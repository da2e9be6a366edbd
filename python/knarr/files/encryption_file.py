"""A master's key file, an EncryptionConfiguration. The first key is the current one; keys are added, never removed.

A second file, in the pki directory, names the key that must be first. So a missing or wrong key is detected before the
store is opened, even if the key file is on a mount that is absent.
"""

import base64
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from knarr import _core, codec
from knarr.files import kube_file
from knarr.files.kube_file import KubeFileError, OneOf, Required, Unsupported
from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import exists

NAME: Final = "encryption-config.yaml"
EXPECTED: Final = "encryption-key.id"
KEY_BYTES: Final = 32
HINT: Final = "correct or restore the key file; other masters and backups have a copy. See docs/operating/encryption.md"
_KIND, _API_VERSION = "EncryptionConfiguration", "apiserver.config.k8s.io/v1"
_PROVIDER: Final = {
    "aesgcm": {"keys": Required([{"name": Required(str), "secret": Required(object)}])},
    "identity": {},
    **dict.fromkeys(("aescbc", "secretbox", "kms"), Unsupported("use the provider aesgcm")),
}
_SHAPE: Final = {
    "resources": Required([{"resources": Required([OneOf("secrets")]), "providers": Required([_PROVIDER])}])
}


@dataclass(frozen=True, slots=True)
class Key:
    """An encryption key. Stored values refer to it by `id`; `name` is only a label in the file."""

    secret: bytes = field(repr=False)
    name: str = field(default="", compare=False)

    @property
    def id(self) -> str:
        return _core.Encryption.key_id(self.secret)


def read_keys(path: Path) -> list[Key]:
    """The keys in a file. Raises KubeFileError."""
    file = kube_file.read(str(path), _KIND, (_API_VERSION,), _SHAPE)
    if len(file.value["resources"]) > 1:
        raise file.error(("resources", 1), "only one entry is supported, for secrets")
    keys = []
    for index, provider in enumerate(file.value["resources"][0]["providers"]):
        steps = ("resources", 0, "providers", index)
        if len(provider) != 1:
            raise file.error(steps, "must have exactly one provider")
        if index == 0 and "identity" in provider:
            raise file.error(steps, "identity cannot be the first provider: encryption cannot be switched off")
        for position, each in enumerate(provider.get("aesgcm", {}).get("keys", ())):
            try:
                secret = base64.b64decode(each["secret"], validate=True)
            except TypeError, ValueError:
                secret = b""
            if len(secret) != KEY_BYTES:
                raise file.error((*steps, "aesgcm", "keys", position, "secret"), f"must be {KEY_BYTES} bytes in base64")
            keys.append(Key(secret, each["name"]))
    return keys


def render(keys: Sequence[Key]) -> bytes:
    """Render a key file with these keys. Duplicates are dropped."""
    listed = [
        {"name": key.name or key.id, "secret": base64.b64encode(key.secret).decode()} for key in dict.fromkeys(keys)
    ]
    entry = {"resources": ["secrets"], "providers": [{"aesgcm": {"keys": listed}}, {"identity": {}}]}
    return codec.yaml_dump({"apiVersion": _API_VERSION, "kind": _KIND, "resources": [entry]}).encode()


def _device_of(path: Path) -> int | None:
    """The device number of the file's directory. The file need not exist. None if the directory is missing."""
    try:
        return path.resolve().parent.stat().st_dev
    except OSError:
        return None


class KeyFile:
    """The key file of one master. path: None for the default. Methods raise KubeFileError and OSError."""

    def __init__(self, pki: Path, path: str | None) -> None:
        self.path = pki / NAME if path is None else Path(path)
        self._expected = pki / EXPECTED
        self._last_keys: Sequence[Key] = ()
        self._last_device: int | None = None

    def load(self) -> list[Key]:
        """Read the keys, and check that the expected one is first. Empty if this master has never had a key."""
        expected = self._expected_ids()
        if not exists(self.path):
            if expected:
                raise KubeFileError(f"Secrets are encrypted with key {expected[0]}, but {self.path} is missing")
            return []
        keys = read_keys(self.path)
        if expected and keys[0].id not in expected:
            why = "is not the first one in" if any(key.id in expected for key in keys) else "is not in"
            raise KubeFileError(f"Secrets are encrypted with key {expected[0]}, which {why} {self.path}")
        self._remember(keys)
        return keys

    def write_again_if_lost(self) -> bool:
        """Bring back a deleted file, with the keys that it last had. Returns whether the file was written.

        If the file's mount is gone, nothing is written, because the keys must not end up on the underlying disk.
        """
        if not self._last_keys or exists(self.path) or _device_of(self.path) != self._last_device:
            return False
        self._write(self._last_keys)
        return True

    def add(self, keys: Sequence[Key]) -> None:
        """Append keys to the file."""
        known = self.load()
        if not set(keys) <= set(known):
            self._write([*known, *keys])

    def make_current(self, key: Key) -> None:
        """Save a key as the first one. After a crash at any point, `load` accepts the file."""
        known = self.load()
        if known[:1] != [key]:
            if expected := self._expected_ids():
                self._write_expected_ids(key.id, *expected)
            self._write([known[known.index(key)] if key in known else key, *known])
        if self._expected_ids() != [key.id]:
            self._write_expected_ids(key.id)

    def _remember(self, keys: Sequence[Key]) -> None:
        if (device := _device_of(self.path)) is not None:
            self._last_keys = keys
            self._last_device = device

    def _expected_ids(self) -> list[str]:
        return self._expected.read_text(errors="replace").split() if exists(self._expected) else []

    def _write_expected_ids(self, *ids: str) -> None:
        write_atomic(self._expected, "".join(f"{each}\n" for each in dict.fromkeys(ids)).encode(), 0o600)

    def _write(self, keys: Sequence[Key]) -> None:
        try:
            write_atomic(self.path.resolve(), render(keys), 0o600)  # a link may lead to another mount
        except OSError as cause:
            raise KubeFileError(f"{self.path} cannot be written: {cause.strerror}") from None
        self._remember(keys)
