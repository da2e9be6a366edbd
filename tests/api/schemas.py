"""The fields of Kubernetes' types, from the table that the core loads."""

import json
import zlib
from functools import cache
from importlib.resources import files

_PACKAGES = ("io.k8s.api.core.v1.", "io.k8s.api.storage.v1.", "io.k8s.apimachinery.pkg.apis.meta.v1.")


@cache
def _types() -> dict[str, dict[str, str]]:
    table = json.loads(zlib.decompress(files("knarr.api").joinpath("_tables", "types.json.zz").read_bytes()))["types"]

    def named(shape: str) -> str:
        prefix, found, index = shape.partition("#")
        return prefix + table[int(index)]["n"].rpartition(".")[2] if found else shape

    return {
        each["n"].rpartition(".")[2]: {field["n"]: named(field["s"]) for field in each.get("f", ())}
        for each in table
        if each["n"].startswith(_PACKAGES)
    }


def fields_of(type_: str) -> dict[str, str]:
    """The shape of each field, such as `string`, `[]Container` or `{}Quantity`. Empty for a scalar."""
    return _types().get(type_, {})


def item_of(shape: str) -> str:
    """The shape of a list's or map's items; any other shape itself."""
    return shape.removeprefix("[]").removeprefix("{}")
