"""Secret: keys with base64 values. Its type may require certain keys."""

from knarr.api._shared.workload import SOURCE_WARNING
from knarr.declare import AGE, NAME, Column, Kind, Selectable, native_default, set_to
from knarr.declare.rules import at, immutable, meta_create, meta_update, native, text

_RULES = (
    at("data{key}", text("configMapKey", empty=True)),
    native("dataSize"),
    native("secretType"),
)

KIND = Kind(
    group="",
    version="v1",
    kind="Secret",
    defaults=(set_to("type", "Opaque"), native_default("stringData")),
    create=(meta_create(), *_RULES),
    update=(meta_update(), at("type", immutable()), native("dataImmutable"), *_RULES),
    warnings=(native("secretWarnings"), SOURCE_WARNING),
    selectable=(Selectable("type"),),
    columns=(
        NAME,
        Column("Type", path="type"),
        Column("Data", path="data", cell="count"),
        AGE,
    ),
    confidential=True,
)
