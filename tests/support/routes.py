"""Ingresses with one fault each, and correct ones that resemble them."""

from typing import Any, NamedTuple

PREFIX = "traefik.ingress.kubernetes.io/"


class Case(NamedTuple):
    reason: str  # "" if nothing is wrong
    is_served: bool  # whether Traefik has a router for it on port 80
    fields: dict[str, Any]  # for `ingress`


def ingress(
    name: str,
    namespace: str = "a",
    *,
    chosen: str | None = "traefik",
    router: dict[str, str] | None = None,
    host: str = "",
    path: str = "/",
    backend: str = "web",
    port: int = 80,
    is_default: bool = False,
    **spec: Any,
) -> dict[str, Any]:
    target = {"service": {"name": backend, "port": {"number": port}}}
    paths = [{"path": path, "pathType": "ImplementationSpecific", "backend": target}]
    rules = [{"host": host or f"{name}.test", "http": {"paths": paths}}]
    annotations = {f"{PREFIX}router.{key}": value for key, value in (router or {}).items()}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name, "namespace": namespace, "annotations": annotations},
        "spec": {"ingressClassName": chosen} | ({"defaultBackend": target} if is_default else {"rules": rules}) | spec,
    }


def gateway_object(kind: str, spec: dict[str, Any], status: dict[str, Any]) -> dict[str, Any]:
    metadata = {"name": "web", "namespace": "a", "generation": 2}
    group = "gateway.networking.k8s.io"
    return {"apiVersion": f"{group}/v1", "kind": kind, "metadata": metadata, "spec": spec, "status": status}


def _service(name: str, options: dict[str, str] | None = None, **spec: Any) -> dict[str, Any]:
    annotations = {f"{PREFIX}service.{key}": value for key, value in (options or {}).items()}
    metadata = {"name": name, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": [{"port": 80}], **spec}}


def _dropped(reason: str, **fields: Any) -> Case:
    return Case(reason, False, fields)


def _served(reason: str = "", **fields: Any) -> Case:
    return Case(reason, True, fields)


SERVICES = [
    _service("web"),
    _service("b-web"),
    _service("alias", type="ExternalName", externalName="example.invalid"),
    _service("sticky", {"sticky.cookie": "true", "sticky.cookie.maxAge": "60", "middlewares": "retry@file"}),
    _service("odd", {"passhostheader": "no"}),
    _service("transport", {"serverstransport": "a-slow@kubernetescrd"}),
    _service("filtered", {"middlewares": "none@file"}),
    _service("headless", {"nativelb": "true"}, clusterIP="None"),
]
_REGEXP = {"pathmatcher": "PathRegexp"}
CASES = {
    "plain": _served(),
    "options": _served(router={"Middlewares": "retry@file, redirect-to-https@file", "priority": "-3"}),
    "timeouts": _served(router={"respondingtimeouts.readtimeout": "1h30m", "entrypoints": "web"}),
    "sticky": _served(backend="sticky"),
    "regexp": _served(router=_REGEXP, path=r"/(?i)(?P<a>[](]\pL+?|[[:alpha:]]\Q)\E)?"),
    "some-entry-points": _served("UnknownEntryPoint", router={"entrypoints": "web,https"}),
    "two-backends": _served("IgnoredBackend", defaultBackend={"service": {"name": "web", "port": {"number": 80}}}),
    "no-provider": _dropped("MiddlewareWithoutProvider", router={"middlewares": "redirect-to-https"}),
    "comma": _dropped("MiddlewareWithoutProvider", router={"middlewares": "retry@file,"}),
    "no-middleware": _dropped("UnknownReference", router={"middlewares": "redirect@file"}),
    "crd-middleware": _dropped("UnknownReference", router={"middlewares": "a-auth@kubernetescrd"}),
    "tls-options": _dropped("UnknownReference", router={"tls.options": "modern@file"}),
    "resolver": _dropped("UnknownCertResolver", router={"tls.certresolver": "le"}),
    "misspelled": _dropped("InvalidAnnotation", router={"middleware": "retry@file"}),
    "priority": _dropped("InvalidAnnotation", router={"priority": "high"}),
    "huge-priority": _dropped("InvalidAnnotation", router={"priority": str(2**63 - 1000)}),
    "duration": _dropped("InvalidAnnotation", router={"respondingtimeouts.readtimeout": "1d"}),
    "entry-point": _dropped("UnknownEntryPoint", router={"entrypoints": "http"}),
    "health": _dropped("UnknownEntryPoint", router={"entrypoints": "health"}),
    "matcher": _dropped("InvalidRule", router={"pathmatcher": "Regexp"}),
    "unclosed": _dropped("InvalidRule", router=_REGEXP, path="/|(a"),
    "lookahead": _dropped("InvalidRule", router=_REGEXP, path="/(?!admin)"),
    "no-paths": _dropped("InvalidRule", rules=[{"host": "no-paths.test"}]),
    "star": _dropped("LiteralPath", path="/*"),
    "no-service": _dropped("MissingService", backend="none"),
    "no-port": _dropped("MissingPort", port=81),
    "alias": _dropped("ExternalNameService", backend="alias"),
    "odd-service": _dropped("InvalidServiceAnnotation", backend="odd"),
    "headless": _dropped("InvalidServiceAnnotation", backend="headless"),
    "transport": _served("UnknownReference", backend="transport"),  # It is dropped once it has an endpoint.
    "filtered": _dropped("UnknownReference", backend="filtered"),
}
