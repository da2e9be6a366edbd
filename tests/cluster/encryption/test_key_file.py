"""Goal: a key file in Kubernetes' format is obeyed or rejected with its line, and no key is ever lost or shown."""

import base64
import stat
from pathlib import Path

import pytest
from knarr.files.encryption_file import Key, KeyFile, read_keys, render
from knarr.files.kube_file import KubeFileError

OLD, NEW = Key(bytes(range(32))), Key(bytes(range(1, 33)))
SECRET = base64.b64encode(OLD.secret).decode()
FILE = f"""\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - aesgcm:
      keys:
      - name: key1
        secret: {SECRET}
  - identity: {{}}
"""


@pytest.mark.parametrize(
    ("old", "new", "line", "problem"),
    [
        ("aesgcm", "aescbc", 6, "is not supported: use the provider aesgcm"),
        ("aesgcm", "aes-gcm", 6, "did you mean aesgcm?"),
        ("[secrets]", "[secrets, configmaps]", 4, 'must be one of secrets, not "configmaps"'),
        ("  - aesgcm", "  - identity: {}\n  - aesgcm", 6, "encryption cannot be switched off"),
        ("  - identity", "    identity", 6, "must have exactly one provider"),
        (SECRET, SECRET[:24], 9, "must be 32 bytes in base64"),
        (SECRET, f"{SECRET[:20]}!{SECRET[20:]}", 9, "must be 32 bytes in base64"),
        (SECRET, f"[{SECRET}]", 9, "must be 32 bytes in base64"),
        ("{}\n", "{}\n- {resources: [secrets], providers: [{identity: {}}]}\n", 11, "only one entry"),
    ],
)
def test_a_wrong_file_is_rejected_with_its_line(old: str, new: str, line: int, problem: str, tmp_path: Path) -> None:
    path = tmp_path / "keys.yaml"
    path.write_text(FILE.replace(old, new))
    with pytest.raises(KubeFileError) as raised:
        read_keys(path)
    message = str(raised.value)
    assert message.startswith(f"{path}, line {line}: ") and problem in message and SECRET[:20] not in message


def test_the_id_of_a_key_is_a_stored_format() -> None:
    assert OLD.id == "03b56612d8832d35"


def test_a_new_key_goes_first_and_a_link_is_followed(tmp_path: Path) -> None:
    file, target = KeyFile(tmp_path, None), tmp_path / "mounted.yaml"
    target.write_text(FILE)
    file.path.symlink_to(target)
    file.make_current(OLD)
    assert target.read_text() == FILE  # so it may be read-only
    file.make_current(NEW)
    assert [(key.name, key) for key in read_keys(target)] == [(NEW.id, NEW), ("key1", OLD)]
    assert stat.S_IMODE(target.stat().st_mode) == 0o600


@pytest.mark.parametrize(
    ("keys", "problem"), [([], "but .* is missing"), ([NEW], "which is not in"), ([NEW, OLD], "is not the first one")]
)
def test_the_current_key_must_be_first(keys: list[Key], problem: str, tmp_path: Path) -> None:
    file = KeyFile(tmp_path, None)
    file.make_current(OLD)
    file.path.unlink()
    if keys:
        file.path.write_bytes(render(keys))
    with pytest.raises(KubeFileError, match=f"encrypted with key {OLD.id}, .*{problem}"):
        file.load()
