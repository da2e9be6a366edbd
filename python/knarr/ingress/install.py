"""`knarr ingress enable` and `disable`. Both can be repeated after an interruption."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from knarr.client.errors import NotFound
from knarr.client.http import HttpClient
from knarr.client.pages import list_objects
from knarr.client.resources import CONFIG_MAPS, DAEMON_SETS, INGRESS_CLASSES, INGRESSES, SECRETS, SERVICE_CIDRS
from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.ingress import dual_stack, gateway_crds, health, issuer, neighbours, objects, repair, trial
from knarr.ingress import settings as names
from knarr.ingress.listeners import Listeners
from knarr.ingress.settings import MANAGER, NAME, NAMESPACE, IngressSettings, is_own, own_object
from knarr.kits.crypto.certificates import make_key, pem_of_key
from knarr.kits.objects import Object
from knarr.manifests.apply import apply_files, served_resources
from knarr.manifests.reader import Manifest
from knarr.network.family import IPV6
from knarr.network.virtual.pool import parse_pool
lazy from knarr.ingress import acme_client

_NAMES_SHOWN_MAX: Final = 10
_KEPT_KINDS: Final = ("Namespace",)  # The namespace holds the settings and the ACME account.


def enable(config: Config, changes: Mapping[str, Any], crds: Path | None, say: Say) -> IngressSettings:
    """Install or update Traefik. Settings that are not in `changes` keep their values. Raises Refusal."""
    return _as_administrator(config, "cannot enable ingress", lambda api: _enable(api, config, changes, crds, say))


def disable(config: Config) -> bool:
    """Remove Traefik. Returns whether it was enabled. Raises Refusal."""
    return _as_administrator(config, "cannot disable ingress", _disable)


def _as_administrator[T](config: Config, failure: str, work: Callable[[HttpClient], Awaitable[T]]) -> T:
    async def run() -> T:
        async with HttpClient(admin_client.admin_connection(config), user_agent=MANAGER) as client:
            return await work(client)

    admin_client.require_master(config)
    with admin_client.translate_api_errors(failure):
        return asyncio.run(run())


async def _enable(
    client: HttpClient, config: Config, changes: Mapping[str, Any], crd_source: Path | None, say: Say
) -> IngressSettings:
    stored = await health.load_settings(client)
    settings = replace(stored, enabled=True, **changes)
    is_previous_minor = names.minor_of(settings.image) == names.PREVIOUS_MINOR
    settings = replace(settings, is_previous_minor=is_previous_minor)
    given = IngressSettings(**changes)
    if not settings.acme_email and (given.acme_server or given.acme_ca):
        raise Refusal("--acme-server and --acme-ca have no effect without --acme-email", "add --acme-email")
    if given.address and "load-balancer" not in config.disable:
        await _check_addresses(client, config, settings.addresses)
    scope = await neighbours.choose_scope(client, config, settings, say)
    crds = await gateway_crds.crds_to_install(client, settings, crd_source) if settings.gateway_api else []
    if stored.enabled and stored.is_previous_minor and settings.gateway_api and not is_previous_minor:
        await _check_listeners(client)
    account, thumbprint = await _acme_account(client, stored, settings) if settings.acme_email else ([], "")
    traefik = objects.traefik_objects(settings, scope, thumbprint)
    if settings.traefik_args:
        await trial.try_arguments(client, next(each for each in traefik if each["kind"] == "DaemonSet"), say)
    if crds:
        await _apply(client, crds)
        say(f"installed {len(crds)} CRDs of the Gateway API")
    # Apply the settings before Traefik's objects, so that `status` and `disable` notice a partial installation.
    await _apply(client, map(Manifest, [*account, settings.to_config_map(), *traefik]))
    if not settings.gateway_api:
        await _delete(client, [each for each in objects.base_objects() if each["kind"] == "GatewayClass"])
    await repair.reconcile(client)  # Save the copies now, because the namespace could be deleted at any moment.
    return settings


async def _check_addresses(client: HttpClient, config: Config, addresses: list[str]) -> None:
    for address in addresses:
        if address not in parse_pool(config.load_balancer_pool):
            raise Refusal(f"--address {address} is not in the pool", "add it to the setting load-balancer-pool")
    for address in IPV6.select(addresses):
        if not dual_stack.has_ipv6((await client.list(SERVICE_CIDRS))["items"]):
            raise Refusal(f"--address {address} needs a cluster with IPv6", "see `knarr ranges add --help`")


async def _check_listeners(client: HttpClient) -> None:
    """Refuse an upgrade from Traefik 3.7 if a Gateway's listener would then take the requests of an Ingress.

    In 3.7, a listener never took an Ingress's requests.
    """
    gateways: list[Object] = []
    with suppress(NotFound):
        gateways = [each async for each in list_objects(client, names.GATEWAYS)]
    listeners = Listeners(each for each in gateways if names.class_of(each) == NAME)
    hidden = [
        "{namespace}/{name}".format_map(each["metadata"])
        async for each in list_objects(client, INGRESSES)
        if names.class_of(each) in (NAME, "") and any(listeners.faults_of(each))
    ]
    if hidden:
        shown = ", ".join(hidden[:_NAMES_SHOWN_MAX])
        if len(hidden) > _NAMES_SHOWN_MAX:
            shown += ", ..."
        raise Refusal(
            f"with Traefik 3.8, a Gateway's listener for many names would take the requests of the Ingress {shown}",
            "give each of them the annotation traefik.ingress.kubernetes.io/router.priority=10000",
        )


async def _acme_account(
    client: HttpClient, stored: IngressSettings, settings: IngressSettings
) -> tuple[list[Object], str]:
    """The account's Secret and thumbprint. New ACME settings are tried at once, so that a mistake shows here."""
    issuer.require_acme_library()
    known = issuer.account_key_of(await health.find_or_copy(client, SECRETS, names.ACCOUNT_SECRET) or {})
    key = known or pem_of_key(make_key()).decode()
    thumbprint = acme_client.thumbprint_of(key)
    if not known or stored.acme_options != settings.acme_options:
        acme_client.register(settings, key)
    return [own_object("Secret", names.ACCOUNT_SECRET, stringData={"key": key})], thumbprint


async def _apply(client: HttpClient, manifests: Iterable[Manifest]) -> None:
    for error in (await apply_files(client, [list(manifests)], MANAGER)).values():
        raise Refusal(error.problem, "remove the cause, and run `knarr ingress enable` again")


async def _disable(client: HttpClient) -> bool:
    settings, own_class = await health.load_settings(client), await health.find(client, INGRESS_CLASSES, NAME)
    doomed = [each for each in reversed(objects.base_objects()) if each["kind"] not in _KEPT_KINDS]
    existed = settings.enabled or await health.find(client, DAEMON_SETS, NAME) is not None
    if settings.enabled:  # Save the disabled setting first, or the masters would create the objects again.
        data = replace(settings, enabled=False).to_config_map()["data"]
        with suppress(NotFound):
            await client.patch(CONFIG_MAPS, names.SETTINGS, {"data": data}, NAMESPACE)
    await repair.forget(client)
    await trial.remove(client)
    await _delete(client, [each for each in doomed if each["kind"] != "IngressClass"])
    if own_class and is_own(own_class):
        await _clear_addresses(client, (NAME, "") if health.is_default_class(own_class) else (NAME,))
        await _delete(client, [own_class])
    return existed


async def _delete(client: HttpClient, doomed: Iterable[Object]) -> None:
    resources = await served_resources(client)
    for each in doomed:
        resource, name = resources.get((each["apiVersion"], each["kind"])), each["metadata"]["name"]
        if resource and (found := await health.find(client, resource, name)) and is_own(found):
            with suppress(NotFound):
                await client.delete(resource, name, NAMESPACE, propagation="Background")


async def _clear_addresses(client: HttpClient, classes: tuple[str, ...]) -> None:
    """Remove Traefik's addresses from the status of Ingresses. Otherwise the Ingresses would still look served."""
    async for ingress in list_objects(client, INGRESSES):
        if names.class_of(ingress) in classes and health.addresses_of(ingress):
            metadata, patch = ingress["metadata"], {"status": {"loadBalancer": {"ingress": None}}}
            with suppress(NotFound):
                await client.patch(INGRESSES, metadata["name"], patch, metadata["namespace"], subresource="status")
