"""kubectl create ingress."""

import re
from typing import Final

from knarr.client.resources import INGRESSES
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import (
    CREATE,
    build_metadata,
    create_new,
    name_argument,
    non_empty,
    parse_int_or_string,
)
from knarr.kubectl.session import Object, Session

_RULE: Final = re.compile(r"([\w*\-.]*)(/.*)=([\w\-]+):([\w\-]+)(,(tls)=?([\w\-]+)?)?", re.ASCII)


def _create_ingress(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    _validate_flags(flags)
    spec = non_empty(
        ingressClassName=flags.class_,
        defaultBackend=flags.default_backend and _parse_backend(flags.default_backend),
        tls=parse_tls_entries(flags.rule),
        rules=parse_rules(flags.rule),
    )
    annotations = dict(each.split("=", 1) for each in flags.annotation)
    meta = build_metadata(name, annotations=annotations)
    create_new(session, INGRESSES, meta, "failed to create ingress: ", spec=spec, status={"loadBalancer": {}})


def _validate_flags(flags: Flags) -> None:
    if not flags.default_backend and not flags.rule:
        raise CommandError(
            "not enough information provided: every ingress has to either specify a default-backend (which catches "
            "all traffic) or a list of rules (which catch specific paths)"
        )
    for rule in flags.rule:
        if not _RULE.match(rule):
            form = "host/path=svcname:svcport[,tls[=secret]]"
            raise CommandError(f"rule {rule} is invalid and should be in format {form}")
    for annotation in flags.annotation:
        if "=" not in annotation:
            raise CommandError(f"annotation {annotation} is invalid and should be in format key=[value]")
    if flags.default_backend and flags.default_backend.count(":") != 1:
        raise CommandError("default-backend should be in format servicename:serviceport")


def parse_tls_entries(given: tuple[str, ...]) -> list[Object]:
    """Build `spec.tls` by grouping the hosts of TLS rules by their Secret."""
    found: list[Object] = []
    seen = set()
    for rule in given:
        path, comma, tls = rule.partition(",")
        host = path.partition("/")[0]
        if not comma or host in seen:
            continue
        seen.add(host)
        secret = tls.partition("=")[2]
        known = next((each for each in found if each.get("secretName", "") == secret), None)
        if known is not None:
            known.setdefault("hosts", []).append(host)
        elif host or secret:
            found.append(non_empty(hosts=[host] if host else [], secretName=secret))
    return found


def parse_rules(given: tuple[str, ...]) -> list[Object]:
    """Build `spec.rules`: one rule for each host, with that host's paths."""
    hosts: dict[str, list[Object]] = {}
    for rule in given:
        host, _, rest = rule.partition(",")[0].partition("/")
        path, service = rest.split("=")[:2]
        prefix = path.endswith("*")
        entry = {
            "path": f"/{path.removesuffix('*')}",
            "pathType": "Prefix" if prefix else "Exact",
            "backend": _parse_backend(service),
        }
        hosts.setdefault(host, []).append(entry)
    return [non_empty(host=host) | {"http": {"paths": paths}} for host, paths in hosts.items()]


def _parse_backend(text: str) -> Object:
    """Parse a backend such as `web:80` or `web:http`."""
    service, port = text.split(":")[:2]
    number = parse_int_or_string(port)
    return {"service": {"name": service, "port": {"number" if isinstance(number, int) else "name": number}}}


COMMAND = Command(
    usage="NAME --rule=HOST/PATH=SERVICE:PORT[,tls[=SECRET]]... [flags]",
    help="Create an ingress.",
    run=_create_ingress,
    flags=(
        *CREATE,
        Flag("class", "The ingress class."),
        Flag(
            "rule", "Where requests go: 'example.com/api*=web:80,tls=cert'. A * at the end means all paths below.", ()
        ),
        Flag("default-backend", "Where all other requests go: SERVICE:PORT."),
        Flag("annotation", "An annotation: KEY=VALUE.", ()),
    ),
    aliases=("ing",),
)
