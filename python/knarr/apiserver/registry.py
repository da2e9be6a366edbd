"""The served kinds, with the machinery and the gateway that serve them. The server's background tasks build on this."""

import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import Any

from knarr import _core
from knarr.apiserver.encoded_kinds import EncodedKind
from knarr.apiserver.local import ANY_REVISION, Local, list_master_nodes
from knarr.declare import Kind
from knarr.errors import StatusError
from knarr.kits.objects import Object
from knarr.kits.package_files import package_file

# The server's own user and groups, like those of kube-apiserver's loopback client.
LOOPBACK_USER = ("system:apiserver", ["system:masters", "system:authenticated"])
_resource_of = itemgetter("group", "version", "plural")
# Only the core reads these parts of a kind's document. As Python objects they would take megabytes.
_COMPILED_PARTS = ("rules", "defaults", "create", "update", "warnings", "prepare", "columns", "admission")


class Registry:
    """Holds the served kinds; see `ApiServer` for the methods. `ranges` has the allocatable addresses and ports."""

    def __init__(
        self,
        store: _core.Store,
        kinds: Iterable[Kind | EncodedKind],
        authn: Mapping[str, Any],
        admission: Sequence[Any],
        ranges: Object,
    ) -> None:
        store.raise_level()
        self._store = store
        self._held: list[Object] = []  # The kinds that wait for a feature level. The core answers 404 for them.
        self._admission = admission
        self._ranges = ranges
        self.generation = 0  # Grows with each change of the kinds.
        self.kinds: list[Object] = []
        self.plurals: dict[tuple[str, str], str] = {}
        self.machinery = _core.Machinery(store, package_file("api/_tables/types.json.zz").read_bytes())
        self.add_kinds(*kinds)
        self.gateway = _core.Gateway(self.machinery, **authn)
        self.local = Local(self.machinery.handle, self.plurals, *LOOPBACK_USER)

    def add_kinds(self, *kinds: Kind | EncodedKind) -> None:
        documents = [
            kind.document if isinstance(kind, EncodedKind) else kind.encode(self._admission, self._ranges)
            for kind in kinds
        ]
        hooks = [dict(kind.hooks or {}) for kind in kinds]
        self.machinery.add_kinds(list(zip(documents, hooks, strict=True)))
        served = [
            each for each in map(_parse_kind_without_schema, documents) if each.get("custom", {}).get("served", True)
        ]
        self._publish(served)

    def follow_feature_level(self) -> None:
        """Tell the store which masters must agree on a feature level. Add the current level's kinds to discovery."""
        if self._store.standing()["level"] < _core.FEATURE_LEVEL:
            with suppress(StatusError):  # An unreadable Node must not keep custom kinds from being served.
                nodes = list_master_nodes(self.local, ANY_REVISION)
                self._store.expect_masters([node["metadata"]["name"] for node in nodes])
        if self._held and min(each["featureLevel"] for each in self._held) <= self._store.standing()["level"]:
            held, self._held = self._held, []
            self._publish(held)

    def is_settled(self) -> bool:
        """Whether the leader and the feature level are final: this master is alone, and has the highest level."""
        standing = self._store.standing()
        return bool(standing["alone"] and standing["level"] >= _core.FEATURE_LEVEL and not self._held)

    def _publish(self, kinds: Sequence[Object]) -> None:
        level = self._store.standing()["level"]
        self._held += [each for each in kinds if each.get("featureLevel", 0) > level]
        served = [each for each in kinds if each.get("featureLevel", 0) <= level]
        added = set(map(_resource_of, served))
        self.kinds = [*(each for each in self.kinds if _resource_of(each) not in added), *served]
        self.plurals.update({(each["group"], each["kind"]): each["plural"] for each in served})
        self.generation += 1

    def restrict_kind(self, group: str, plural: str, verbs: Iterable[str]) -> None:
        self.kinds = [
            each | {"verbs": list(verbs)} if (each["group"], each["plural"]) == (group, plural) else each
            for each in self.kinds
        ]
        self.generation += 1

    def remove_kind(self, group: str, version: str, plural: str) -> None:
        self.machinery.remove_kind(group, version, plural)
        self.kinds = [each for each in self.kinds if _resource_of(each) != (group, version, plural)]
        self._held = [each for each in self._held if _resource_of(each) != (group, version, plural)]
        self.plurals.clear()
        self.plurals.update({(each["group"], each["kind"]): each["plural"] for each in self.kinds})
        self.generation += 1


def _without_compiled_parts(document: Object) -> Object:
    return {key: value for key, value in document.items() if key not in _COMPILED_PARTS}


def _parse_kind_without_schema(document: bytes) -> Object:
    """Parse a kind's document for discovery and OpenAPI. The rules are dropped, and so is a custom kind's schema."""
    known = _without_compiled_parts(json.loads(document))
    known["subresources"] = list(map(_without_compiled_parts, known["subresources"]))
    if "custom" in known:
        known["custom"] = {key: value for key, value in known["custom"].items() if key != "schema"}
    return known
