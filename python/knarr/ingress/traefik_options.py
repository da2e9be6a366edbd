"""What the running Traefik offers to routes, read from its DaemonSet and its ConfigMap."""

from collections.abc import Collection
from typing import Final

from knarr.codec import YamlError
from knarr.files.documents import documents
from knarr.ingress.settings import NAME, class_of
from knarr.kits.objects import Object, at

#: For each kind that annotations can refer to: its section in Traefik's files, and its built-in names.
_DEFINITIONS: Final = {
    "middleware": (("http", "middlewares"), ()),
    "servers transport": (("http", "serversTransports"), ("default@internal",)),
    "TLS option": (("tls", "options"), ("default",)),
}


class TraefikOptions:
    def __init__(self, daemon_set: Object, config_map: Object) -> None:
        arguments = daemon_set["spec"]["template"]["spec"]["containers"][0].get("args") or ()
        parts = (each.lstrip("-").partition("=") for each in arguments)
        self._arguments = {name.lower(): value if equals else "true" for name, equals, value in parts}
        self.entry_points = self._sections("entrypoints")
        self.resolvers = self._sections("certificatesresolvers")
        self.allows_external_names = self._ingress_option("allowexternalnameservices").lower() == "true"
        # The providers whose definitions knarr cannot see. Two are excluded: the file provider's files are read below,
        # and the Ingress provider defines nothing that a route could refer to.
        self._other_providers = self._sections("providers") - {"file", "kubernetesingress"}
        files = [each for text in (config_map.get("data") or {}).values() for each in _parse(text)]
        self.names = {
            kind: {*built_in, *(f"{name}@file" for file in files for name in at(file, *path) or ())}
            for kind, (path, built_in) in _DEFINITIONS.items()
        }

    def _sections(self, option: str) -> set[str]:
        return {name.split(".")[1] for name in self._arguments if name.startswith(f"{option}.")}

    def _ingress_option(self, name: str) -> str:
        return self._arguments.get(f"providers.kubernetesingress.{name}", "")

    def lacks(self, kind: str, name: str) -> bool:
        """Whether Traefik certainly has no middleware, servers transport or TLS option of this name."""
        return name not in self.names[kind] and name.partition("@")[2] not in self._other_providers

    def serves(self, ingress: Object, traefik_classes: Collection[str]) -> bool:
        """Whether Traefik serves this Ingress. traefik_classes: the IngressClasses whose controller is Traefik."""
        only, name = self._ingress_option("ingressclass"), class_of(ingress)
        if ingress["spec"].get("ingressClassName"):
            return name in traefik_classes and only in ("", name)
        return name == only or (not only and name == NAME)


def _parse(text: str) -> list[object]:
    try:
        return list(documents(text))
    except YamlError:  # Traefik cannot read the file either.
        return []
