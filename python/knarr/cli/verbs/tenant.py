"""knarr tenant: makes a namespace safe to give to a colleague."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from knarr.cli.global_flags import connection_flags, open_connection
from knarr.cluster.refusal import Refusal
from knarr.kits.text.printing import echo, print_data
from knarr.tenants.settings import ALL_NAMESPACES, LEVELS, Tenant, check_namespace, parse_changes
lazy from knarr.client.errors import ApiError
lazy from knarr.client.http import HttpClient
lazy from knarr.client.kubeconfig import ConfigError
lazy from knarr.client.wire import Blocking
lazy from knarr.codec import yaml_dump
lazy from knarr.tenants.install import install
lazy from knarr.tenants.objects import all_objects
lazy from knarr.tenants.settings import NAME

_Function = Callable[..., Any]
_DEFAULTS = Tenant("")
_PROBLEMS_SHOWN_MAX = 20
_UNCHECKED = (
    "warning: these manifests give access, but the namespace has not been checked\n"
    "hint: first apply them without --user and --group, and run `knarr tenant {}`"
)


def _quota_option(name: str, text: str) -> Callable[[_Function], _Function]:
    default = getattr(_DEFAULTS, name.replace("-", "_"))
    kind = click.IntRange(min(default, 1)) if isinstance(default, int) else None
    metavar = "COUNT" if kind else "QUANTITY"
    return click.option(f"--{name}", type=kind, metavar=metavar, help=f"{text}  [default: {default}]")


@click.command()
@click.argument("namespace")
@click.option("--user", "users", metavar="NAME", multiple=True, help="A user who administers it; may be repeated.")
@click.option("--group", "groups", metavar="NAME", multiple=True, help="A group of such users; may be repeated.")
@click.option("--host", "hosts", metavar="NAME", multiple=True, help="A name or *.DOMAIN to serve; may be repeated.")
@click.option(
    "--reach",
    metavar="NAMESPACE",
    multiple=True,
    help="Another namespace whose pods its pods may connect to, or '*' for all; may be repeated.",
)
@_quota_option("cpu", "The sum of its pods' requests of CPU.")
@_quota_option("memory", "The sum of their limits of memory.")
@_quota_option("ephemeral-storage", "The sum of their limits of ephemeral storage.")
@_quota_option("storage", "The sum of its claims' sizes.")
@_quota_option("pods", "The most pods, and the most claims.")
@_quota_option("ports", "The most node ports, and the most load balancers.")
@click.option(
    "--local-volumes/--no-local-volumes",
    default=None,
    help="Allow claims of local-path, which can fill a node's disk.  [default: no]",
)
@click.option("--pod-security", type=click.Choice(LEVELS), help=f"Its level.  [default: {_DEFAULTS.pod_security}]")
@click.option("-o", "--output", type=click.Choice(["yaml"]), help="Only print the manifests, without asking a cluster.")
@connection_flags
def command(namespace: str, output: str | None, **flags: Any) -> None:
    """Make a namespace safe for a colleague, and give access to it.

    It creates the namespace if necessary, and sets its role, Pod Security, quotas, network policy and host names. Run
    it again to change them. An option keeps its last value unless it is given; `none` empties a repeatable option."""
    check_namespace(namespace)
    changes = parse_changes(flags)
    if output:
        tenant = Tenant(namespace, **changes)
        if tenant.users or tenant.groups:
            echo(_UNCHECKED.format(namespace), err=True)
        print_data("---\n".join(map(yaml_dump, all_objects(tenant))), nl=False)
    else:
        echo(_summary(_install(namespace, changes)))


def _install(namespace: str, changes: Mapping[str, Any]) -> Tenant:
    try:
        client = HttpClient(open_connection(), user_agent=NAME, wire=Blocking())
        try:
            tenant, problems = install(client, namespace, changes)
        finally:
            client.transport.close()
    except ConfigError as error:
        raise Refusal(str(error)) from None
    except ApiError as error:
        hint = "remove the cause, and run the command again as an administrator"
        raise Refusal(f"cannot set up the namespace {namespace}: {error.message}", hint) from None
    if not problems:
        return tenant
    lines = [f"the namespace {namespace} is not safe, so no new access was given:"]
    lines += problems[:_PROBLEMS_SHOWN_MAX]
    if len(problems) > _PROBLEMS_SHOWN_MAX:
        lines.append(f"and {len(problems) - _PROBLEMS_SHOWN_MAX} more")
    hint = "change or delete these objects, or grant more, and run the same command again"
    raise Refusal("\n  ".join(lines), hint)


def _summary(tenant: Tenant) -> str:
    people = [*tenant.users, *(f"the group {name}" for name in tenant.groups)]
    local = "local-path is allowed, and can fill a node's disk" if tenant.local_volumes else "none of local-path"
    reach = "all namespaces" if ALL_NAMESPACES in tenant.reach else ", ".join(tenant.reach)
    rows = {
        "namespace": f"{tenant.namespace} (Pod Security {tenant.pod_security})",
        "access": ", ".join(people) or "nobody; add --user or --group",
        "hosts": ", ".join(tenant.hosts) or "none",
        "network": "its pods reach " + (f"the pods of {reach}" if reach else "no other namespace's pods; see --reach"),
        "pods": f"{tenant.pods}, with {tenant.cpu} CPU, {tenant.memory} of memory"
        f" and {tenant.ephemeral_storage} of ephemeral storage",
        "claims": f"{tenant.storage}; {local}",
        "ports": str(tenant.ports or "no node ports or load balancers"),
        "next": "give your colleague a kubeconfig, as in docs/operating/tenants.md",
    }
    return "\n".join(f"{title:<12}{text}" for title, text in rows.items())
