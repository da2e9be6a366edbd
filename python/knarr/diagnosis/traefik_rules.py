"""What Traefik rejects in an Ingress or a Service, however Traefik is configured. Traefik only logs these faults.

Source: Traefik 3.8, pkg/provider/kubernetes/ingress, and its label parser paerser.
"""

import re
from collections.abc import Iterator
from typing import Final

from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Object
from knarr.diagnosis.route_faults import Fault, entries_at, paths_of
from knarr.kits.objects import at
from knarr.kits.text.wording import command

PREFIX: Final = "traefik.ingress.kubernetes.io/"
_PRIORITY_MAX: Final = 2**63 - 1001
_MATCHERS: Final = ("Path", "PathPrefix", "PathRegexp")
_BOOLEAN: Final = re.compile("[01tTfF]|true|True|TRUE|false|False|FALSE"), "true or false"
_NUMBER: Final = re.compile(r"[-+]?[0-9]{1,19}"), "a whole number"
_DURATION: Final = re.compile(r"[-+]?([0-9]+|([0-9.]+(ns|us|µs|ms|s|m|h))+)"), "a duration such as 90s"
_ANY: Final = re.compile(".*", re.DOTALL), ""
#: The annotations that Traefik knows, with their values. N is an index.
_VALUES: Final = {
    "router.entrypoints": _ANY,
    "router.middlewares": _ANY,
    "router.observability": _ANY,
    "router.observability.accesslogs": _BOOLEAN,
    "router.observability.metrics": _BOOLEAN,
    "router.observability.traceverbosity": _ANY,
    "router.observability.tracing": _BOOLEAN,
    "router.pathmatcher": _ANY,
    "router.priority": _NUMBER,
    "router.respondingtimeouts.readtimeout": _DURATION,
    "router.respondingtimeouts.writetimeout": _DURATION,
    "router.rulesyntax": _ANY,
    "router.tls": _ANY,
    "router.tls.certresolver": _ANY,
    "router.tls.domains.N.main": _ANY,
    "router.tls.domains.N.sans": _ANY,
    "router.tls.options": _ANY,
    "service.middlewares": _ANY,
    "service.nativelb": _BOOLEAN,
    "service.nodeportlb": _BOOLEAN,
    "service.passhostheader": _BOOLEAN,
    "service.serversscheme": _ANY,
    "service.serverstransport": _ANY,
    "service.sticky": _ANY,
    "service.sticky.cookie": _ANY,
    "service.sticky.cookie.domain": _ANY,
    "service.sticky.cookie.httponly": _BOOLEAN,
    "service.sticky.cookie.maxage": _NUMBER,
    "service.sticky.cookie.name": _ANY,
    "service.sticky.cookie.path": _ANY,
    "service.sticky.cookie.samesite": _ANY,
    "service.sticky.cookie.secure": _BOOLEAN,
}
_INDEX: Final = re.compile(r"\.[0-9]+\.")
#: The parts of a regular expression: quoted text, an escape, a class, the start of a group, or one character.
_REGEXP_TOKEN: Final = re.compile(
    r"\\Q.*?(?:\\E|\Z)|\\.|\[\^?+\]?+(?:\[:\^?[a-z]{1,6}:\]|\\.|[^\]])*+\]|\(\?(?:<?[=!]|>)?|.", re.DOTALL
)
_UNSUPPORTED_TOKENS: Final = frozenset(("(?=", "(?!", "(?<=", "(?<!", "(?>", "\\Z", "\\8", "\\9"))


def options_of(item: Object, section: str) -> dict[str, str]:
    """The annotations of one section, `router` or `service`, by their lower-case names without the prefix."""
    annotations = at(item, "metadata", "annotations") or {}
    found = {key.removeprefix(PREFIX).lower(): value for key, value in annotations.items() if key.startswith(PREFIX)}
    return {name: value for name, value in found.items() if name.startswith(f"{section}.")}


def split_names(value: str) -> list[str]:
    return list(dict.fromkeys(each.strip() for each in value.split(","))) if value else []


def annotation_faults(options: dict[str, str]) -> Iterator[Fault]:
    for name, value in options.items():
        pattern, expected = _VALUES.get(_INDEX.sub(".N.", name), (None, ""))
        if pattern is None:
            text = f"Traefik ignores it, because it does not know the annotation {PREFIX}{name}"
            yield Fault("InvalidAnnotation", text, f"remove or correct it{did_you_mean(name, list(_VALUES))}")
        elif not pattern.fullmatch(value):
            yield Fault("InvalidAnnotation", f"Traefik ignores it, because {name} is {value!r}", f"use {expected}")
        elif name == "router.priority" and not -(2**63) <= int(value) <= _PRIORITY_MAX:
            yield Fault("InvalidAnnotation", f"Traefik ignores it, because {name} is out of range", "use a smaller one")
        elif name.endswith(".middlewares"):
            for each in (each for each in split_names(value) if "@" not in each):
                text = f"every request gets 404, because the middleware {each!r} lacks its provider"
                hint = (
                    command("write {}@file in {}", each, name) if each else "remove the extra comma from the annotation"
                )
                yield Fault("MiddlewareWithoutProvider", text, hint)


def matcher_of(path: Object, options: dict[str, str]) -> str:
    """The name of the Traefik matcher, such as `PathPrefix`, for this path of an Ingress."""
    fixed = {"Exact": "Path", "Prefix": "PathPrefix"}.get(path.get("pathType", ""))
    return fixed or options.get("router.pathmatcher") or "PathPrefix"


def ingress_faults(ingress: Object) -> Iterator[Fault]:
    options, spec = options_of(ingress, "router"), ingress["spec"]
    yield from annotation_faults(options)
    if spec.get("defaultBackend") and spec.get("rules"):
        text = "Traefik ignores the defaultBackend of an Ingress that has rules"
        yield Fault("IgnoredBackend", text, "add a rule for the path / instead")
    elif at(spec, "defaultBackend", "resource"):
        yield Fault("InvalidRule", "Traefik ignores its defaultBackend, which is a resource", "use a Service")
    elif not spec.get("defaultBackend") and not spec.get("tls") and not any(paths_of(ingress)):
        yield Fault("InvalidRule", "every request gets 404, because its rules have no paths", "add http.paths")
    for host, path in paths_of(ingress):
        if fault := _path_fault(host, path, options):
            yield fault


def _path_fault(host: str, path: Object, options: dict[str, str]) -> Fault | None:
    value, matcher = path.get("path") or "", matcher_of(path, options)
    ignored = f"Traefik ignores the rule for {host}{value}, because"
    if not at(path, "backend", "service"):
        return Fault("InvalidRule", f"{ignored} its backend is a resource", "use a Service")
    if not value:
        return None if host else Fault("InvalidRule", "Traefik ignores a rule without host and path", "add the path /")
    if matcher not in _MATCHERS:
        return Fault("InvalidRule", f"{ignored} router.pathmatcher is {matcher[:40]!r}", f"use {', '.join(_MATCHERS)}")
    if matcher == "PathRegexp":
        if options.get("router.rulesyntax") == "v2":
            return Fault("InvalidRule", f"{ignored} the syntax v2 has no PathRegexp", "remove router.rulesyntax")
        problem = _regexp_problem(value)
        return (
            Fault("InvalidRule", f"{ignored} {problem}", "use Go's syntax of regular expressions") if problem else None
        )
    if "*" in value and options.get("router.rulesyntax") != "v2":
        hint = "remove it; for a pattern, use pathType ImplementationSpecific and router.pathmatcher PathRegexp"
        return Fault("LiteralPath", f"Traefik takes the * in {host}{value} literally", hint)
    return None


def gateway_route_faults(route: Object) -> Iterator[Fault]:
    """The faults of a route's regular expressions.

    Traefik reports a route as accepted even if it cannot compile its regular expressions.
    """
    for match in (each for rule in entries_at(route, "spec", "rules") for each in entries_at(rule, "matches")):
        for condition in (match.get("path"), *entries_at(match, "headers"), *entries_at(match, "queryParams")):
            value = str(at(condition, "value") or "")
            if at(condition, "type") == "RegularExpression" and (problem := _regexp_problem(value)):
                text = f"Traefik ignores the match with {value[:80]}, because {problem}"
                yield Fault("InvalidRule", text, "use Go's syntax of regular expressions")


def _regexp_problem(pattern: str) -> str:
    """Why Go would reject a pattern, or "". Only the common mistakes are detected.

    Python's `re` cannot check this: it has another syntax, and can be slow.
    """
    depth, previous = 0, ""
    for match in _REGEXP_TOKEN.finditer(pattern):
        token = match[0]
        depth += token.startswith("(") - (token == ")")
        if token in _UNSUPPORTED_TOKENS:
            return f"Go does not support {token}"
        if token in ("[", "\\") or depth < 0:
            return f"it has an unmatched {token}"
        if token in ("*", "+") and previous in ("*", "+", "?", "(", "|"):
            return f"it has {previous}{token}"
        previous = token
    return "it has an unmatched (" if depth else ""
