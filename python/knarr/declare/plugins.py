"""The declaration of an admission plugin: its Kubernetes name, its settings, and the resources that it applies to."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Plugin:
    """A plugin of the core (rust/knarr-kinds), by its Kubernetes name."""

    name: str
    order: int  # plugins run from low to high
    resources: frozenset[str]  # `group/plural` (`/pods` in the core group), or `*` for all namespaced kinds
    settings: Mapping[str, Any] = field(default_factory=dict)
    reads: tuple[str, ...] = ()  # the other resources that the plugin reads, for the documentation
    optional: bool = False  # whether the administrator must enable the plugin

    def applies(self, group: str, plural: str, namespaced: bool) -> bool:
        return f"{group}/{plural}" in self.resources or ("*" in self.resources and namespaced)

    def document(self) -> dict[str, Any]:
        return {"plugin": self.name, "settings": dict(self.settings)}
