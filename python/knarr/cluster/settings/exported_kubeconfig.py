"""The file that the setting `kubeconfig` names. It is outside the data directory, so others may have written to it.

knarr recognizes its own entries by name, not by certificate, because a reset or a new CA changes the certificates.
"""

import base64
from pathlib import Path
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.codec import YamlError, yaml_dump
from knarr.files.documents import documents
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_file
from knarr.kits.system.paths import short_id
from knarr.kits.system.presence import is_file

#: The name of knarr's entry in each list of a kubeconfig.
_OWN_NAMES: Final = {"clusters": "knarr", "users": "kubernetes-admin"}


def check(path: Path) -> None:
    """Raises Refusal if knarr would not write to this file."""
    content = read_file(path, LARGE_FILE_BYTES_MAX) if is_file(path) else b""
    if content.strip() and _parse_own(content) is None:
        raise Refusal(
            f"--kubeconfig names a file to write, but {path} exists and knarr did not write it",
            "name a new file, or leave the setting out",
        )


def updated(present: bytes, wanted: bytes) -> bytes | None:
    """The file's next content: knarr's cluster and user from `wanted`, and everything else from `present`. None if the
    file is someone else's.
    """
    if not present.strip() or present == wanted:
        return wanted
    if (document := _parse_own(present)) is None:
        return None
    fresh = next(documents(wanted))
    merged = dict(document)
    for section, name in _OWN_NAMES.items():
        merged[section] = [fresh[section][0] if each["name"] == name else each for each in document[section]]
    if merged == fresh:
        return wanted
    return present if merged == document else yaml_dump(merged).encode()


def copy_path(path: Path, present: bytes, wanted: bytes) -> Path | None:
    """The path for a backup of the file, before `updated` replaces its entries; None if no backup is needed.

    A backup is needed if the entries belong to another cluster, that is, if they share no CA with `wanted`.
    """
    before = _authorities(present)
    if not before or not before.isdisjoint(_authorities(wanted)):
        return None
    return path.with_name(f"{path.name}.before-{short_id(*sorted(before))[:8]}")


def _authorities(content: bytes) -> set[str]:
    """The CAs of knarr's cluster. While the keys are replaced, there are two."""
    if (document := _parse_own(content)) is None:
        return set()
    own = next(each for each in document["clusters"] if each["name"] == _OWN_NAMES["clusters"])
    try:
        bundle = base64.b64decode(own["cluster"]["certificate-authority-data"]).decode()
    except LookupError, TypeError, ValueError:
        return set()
    return {each.strip() for each in bundle.split("-----END CERTIFICATE-----")} - {""}


def _parse_own(content: bytes) -> dict[str, Any] | None:
    """The kubeconfig, if it has knarr's cluster and user.

    Other tools use the same user name. So if the file has contexts, one of them must name both that cluster and user.
    """
    try:
        (document,) = documents(content)
        has_entries = all(name in [each["name"] for each in document[key]] for key, name in _OWN_NAMES.items())
        contexts = [each.get("context") or {} for each in document.get("contexts") or ()]
        pairs = [(each.get("cluster"), each.get("user")) for each in contexts]
    except YamlError, ValueError, LookupError, TypeError, AttributeError:
        return None
    return document if has_entries and (not pairs or tuple(_OWN_NAMES.values()) in pairs) else None
