"""The declaration of an admission plugin: Kubernetes' name, settings, and the resources that it runs for."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Plugin:
    """A plugin of the core (rust/knarr-kinds), by its Kubernetes name.

    resources: `group/plural` (`/pods` in the core group), or `*` for all namespaced kinds.
    order: plugins run from low to high.
    reads: the objects that it reads besides the request, for documentation and for the table of endpoints.
    optional: it runs only if the administrator enables it.
    """

    name: str
    order: int
    resources: frozenset[str]
    settings: Mapping[str, Any] = field(default_factory=dict)
    reads: tuple[str, ...] = ()
    optional: bool = False

    def applies(self, group: str, plural: str, namespaced: bool) -> bool:
        return f"{group}/{plural}" in self.resources or ("*" in self.resources and namespaced)

    def document(self) -> dict[str, Any]:
        return {"plugin": self.name, "settings": dict(self.settings)}
