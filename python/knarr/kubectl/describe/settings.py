"""Describes ConfigMaps and Secrets."""

from binascii import a2b_base64

from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, write_header
from knarr.kubectl.describe.text import Text

_TOKEN = "kubernetes.io/service-account-token"


@describes("", "ConfigMap")
def describe_config_map(subject: Subject, text: Text) -> None:
    write_header(subject, text)
    text.row()
    text.row("Data")
    text.row("====")
    for name, value in sorted((subject.item.get("data") or {}).items()):
        text.row(f"{name}:")
        text.row("----")
        text.row(value)
        text.row()
    text.row()
    text.row("BinaryData")
    text.row("====")
    for name, value in sorted((subject.item.get("binaryData") or {}).items()):
        text.row(f"{name}: {len(a2b_base64(value))} bytes")
    text.row()


@describes("", "Secret", events=None)
def describe_secret(subject: Subject, text: Text) -> None:
    """Describe a Secret. Values are hidden, except for a ServiceAccount token, which users rely on reading here."""
    kind = subject.item.get("type", "")
    write_header(subject, text)
    text.row()
    text.field("Type", kind)
    text.row()
    text.row("Data")
    text.row("====")
    for name, encoded in sorted((subject.item.get("data") or {}).items()):
        value = a2b_base64(encoded)
        shown = kind == _TOKEN and name == "token"
        text.field(name, value.decode(errors="replace") if shown else f"{len(value)} bytes")
