"""A service during its conversion, and the facts about the target cluster that the conversion needs."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, NamedTuple

from knarr.compose.image_records import KnownImage
from knarr.compose.keys import Keys
from knarr.compose.names import NAME, PART_OF, new_object, object_name
from knarr.compose.reader import Project
from knarr.kits.objects import Object


class IngressClass(NamedTuple):
    name: str  # empty for the cluster's default
    is_built_in: bool


UNKNOWN_CLASS: Final = IngressClass("", is_built_in=False)


@dataclass(frozen=True, slots=True)
class Target:
    """What is known about the cluster. The defaults are for `convert`, which asks no cluster."""

    is_known: bool = False
    node: str = ""  # the hostname label of this machine, if it is a node
    ingress: IngressClass | None = UNKNOWN_CLASS  # None if there is no controller
    has_ipv6: bool | None = None  # None if that is unknown
    images: Mapping[str, KnownImage] = field(default_factory=dict)  # by the service's title, once they are read


@dataclass
class Context:
    project: Project
    target: Target
    top: Keys
    claims: dict[str, Object] = field(default_factory=dict)
    claim_sources: dict[str, str] = field(default_factory=dict)  # the Compose volume of each claim
    external_claims: set[str] = field(default_factory=set)
    needs_isolation: bool | None = None  # networks.py finds this out once

    @property
    def labels(self) -> dict[str, str]:
        return {PART_OF: object_name(self.project.name)}

    @cached_property
    def link_aliases(self) -> Mapping[str, list[tuple[Keys, str]]]:
        """For a service's title, the services that link to it under an alias, each with that alias."""
        aliases: dict[str, list[tuple[Keys, str]]] = {}
        services = self.top.section("services")
        for keys in map(services.section, services):
            for title, _, alias in (link.partition(":") for link in keys.get("links", ())):
                if alias:
                    aliases.setdefault(title, []).append((keys, alias))
        return aliases


@dataclass(frozen=True, slots=True)
class Service:
    context: Context
    title: str  # the service's name in the Compose file

    @property
    def name(self) -> str:
        return object_name(self.title)

    @property
    def keys(self) -> Keys:
        return self.context.top.section("services").section(self.title)

    @property
    def labels(self) -> dict[str, str]:
        return {NAME: self.name} | self.context.labels

    def written(self, key: str) -> Any:
        """A key's value before variables were filled in; None if that is unknown."""
        services: Mapping[str, Any] = self.context.project.written.get("services") or {}
        return (services.get(self.title) or {}).get(key)

    def new_object(self, kind: str, suffix: str = "", **content: Any) -> Object:
        return new_object(kind, f"{self.name}-{suffix}" if suffix else self.name, self.labels, **content)
