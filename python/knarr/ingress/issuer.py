"""Gets and renews ACME certificates, and stores them in the Secrets that Ingresses, Gateways and ListenerSets name.

It runs on the leading master. Every Traefik pod reads those Secrets, so no certificate depends on one host. Each
namespace has its own worker and its own budget of orders, so a tenant cannot hold up the others.
"""

import asyncio
import base64
import json
import logging
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from importlib.util import find_spec
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from knarr.client.errors import ApiError, NotFound
from knarr.client.events import Event, Recorder
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, VersionSink
from knarr.client.protocol import Object, Resource
from knarr.client.resources import INGRESS_CLASSES, INGRESSES, SECRETS
from knarr.cluster.refusal import Refusal
from knarr.controllers.runtime.plan import reference
from knarr.diagnosis.route_faults import FAULTS_MAX, Fault, parents_of
from knarr.ingress import certificates, health
from knarr.ingress import settings as names
from knarr.ingress.optional_kinds import watch_once_served
from knarr.ingress.readiness import Orders, Traefik
from knarr.ingress.settings import MANAGER, NAME, NAMESPACE, IngressSettings, is_own, own_object
from knarr.kits.tasks import Backoff, Latch, TaskSet

if TYPE_CHECKING:
    from knarr.ingress.documents import Order

HOUR: Final = 3600.0
ORDERS_AT_ONCE: Final = 4
ORDERS_PER_HOUR: Final = 20  # the most orders per namespace
ORDER_SECONDS_MAX: Final = 180
RETRY_SECONDS_FIRST: Final = 120.0  # The delay doubles each time, which gives five attempts in the first hour.
#: After a week of hourly failures, a certificate is ordered once a day. Let's Encrypt pauses a name after 1,152
#: failures in a row, and forgives one each day.
HOURLY_FAILURES_MAX: Final = 7 * 24
LOCAL_RETRY_SECONDS: Final = 30.0  # after a failure that has cost the ACME server nothing
PAUSE_SECONDS: Final = 2.0  # between two rounds of a worker
MESSAGE_CHARACTERS_MAX: Final = 800
log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Certificate:
    hosts: set[str]
    check_at: float = 0.0  # a monotonic time, like order_at
    order_at: float = 0.0
    backoff: Backoff = field(default_factory=lambda: Backoff(RETRY_SECONDS_FIRST, HOUR))
    unsaved: dict[str, str] | None = None  # a certificate that was issued, but whose Secret has not been written yet
    error: str = ""
    is_retried_early: bool = False  # whether `hasten` cut the last back-off short
    failure_count: int = 0  # orders that have failed in a row

    def delay_after_failure(self) -> float:
        self.failure_count += 1
        return self.backoff.next() if self.failure_count <= HOURLY_FAILURES_MAX else 24 * HOUR

    def hasten(self, now: float) -> None:
        """Retry sooner, because Traefik is ready again.

        The last order may have failed during an outage of Traefik that was not detected yet, so end the back-off. Do so
        only every other time, so that a flapping Traefik does not use up the ACME server's rate limits.
        """
        self.check_at = 0
        if self.order_at > now and not self.is_retried_early:
            self.order_at = 0
            self.is_retried_early = True


class _Request(NamedTuple):
    """What one route asks for."""

    route: Object  # a reference for Events
    hosts: dict[str, set[str]]  # by Secret
    gateway: tuple[str, str] | None  # the parent of a ListenerSet
    has_class: bool


class _TraefikNotReady(Exception):
    """Traefik is not ready, so an order would fail, or has failed."""


@dataclass(slots=True)
class _Namespace:
    name: str
    routes: dict[tuple[str, str], _Request] = field(default_factory=dict)  # by kind and name
    certificates: dict[str, _Certificate] = field(default_factory=dict)
    order_times: deque[float] = field(default_factory=lambda: deque(maxlen=ORDERS_PER_HOUR))
    changed: Latch = field(default_factory=Latch)


class Issuer:
    def __init__(self, client: HttpClient, settings: IngressSettings, traefik: Traefik) -> None:
        self.on_failures_changed: Callable[[], None] = lambda: None
        self._client = client
        self._settings = settings
        self._traefik = traefik
        self._allowed = Orders.NONE
        self._gateways: set[tuple[str, str]] = set()  # the Gateways of Traefik's class
        self._server = settings.acme_server or names.LETS_ENCRYPT
        self._namespaces: dict[str, _Namespace] = {}
        self._tasks = TaskSet("acme")
        self._recorder = Recorder(client, MANAGER)
        self._slots = asyncio.Semaphore(ORDERS_AT_ONCE)
        self._failures_changed = Latch()
        self._serves_classless = False
        traefik.listeners.append(self._on_traefik)

    async def run(self) -> None:
        """Runs until cancelled."""
        gateway_resources = (names.GATEWAYS, certificates.LISTENER_SETS) if self._settings.gateway_api else ()
        try:
            for resource in (INGRESSES, *gateway_resources):
                informer = Informer(self._client, resource, VersionSink(partial(self._on_route, resource)), paced=True)
                self._tasks.supervise(resource.plural, partial(watch_once_served, self._client, informer))
            sink, selector = VersionSink(self._on_secret), f"{names.MANAGED_BY}={MANAGER}"
            secrets = Informer(self._client, SECRETS, sink, label_selector=selector, paced=True)
            self._tasks.supervise("secrets", secrets.run)
            self._tasks.supervise("events", self._recorder.run)
            await self._tasks.supervise("failures", self._publish_failures)
        finally:
            await self._tasks.close()

    def faults(self) -> Iterator[tuple[Object, Fault]]:
        """The present failures, each with a reference to a route that it concerns."""
        for space in self._namespaces.values():
            for request in self._requests(space):
                for name, error in islice(_errors(space, request), FAULTS_MAX):
                    yield request.route, Fault("CertificateFailed", f"Secret {name}: {error}" if name else error)

    def _requests(self, space: _Namespace) -> Iterator[_Request]:
        """The certificate requests of the routes that Traefik serves."""
        for each in space.routes.values():
            if each.route["kind"] == certificates.LISTENER_SETS.kind:
                if each.gateway in self._gateways:
                    yield each
            elif each.has_class or self._serves_classless:
                yield each

    def _on_traefik(self) -> None:
        has_returned = self._traefik.gate.allowed > self._allowed
        self._allowed = self._traefik.gate.allowed
        served_classless = self._serves_classless
        if own_class := self._traefik.find(INGRESS_CLASSES):
            self._serves_classless = health.is_default_class(own_class)
        if has_returned or served_classless != self._serves_classless:
            for space in self._namespaces.values():
                for certificate in space.certificates.values():
                    certificate.hasten(time.monotonic())
                space.changed.set()

    def _on_gateway(self, key: tuple[str, str], gateway: Object | None) -> None:
        is_own_class = gateway is not None and names.class_of(gateway) == NAME
        if is_own_class != (key in self._gateways):
            self._gateways ^= {key}
            for space in self._namespaces.values():
                if any(each.gateway == key for each in space.routes.values()):
                    space.changed.set()

    def _on_route(self, resource: Resource, key: tuple[str, str], route: Object | None) -> None:
        if resource == names.GATEWAYS:
            self._on_gateway(key, route)
        wanted = certificates.requested_hosts(route) if route else {}
        space = self._namespaces.get(key[0])
        if route and wanted:
            if space is None:
                space = self._namespaces[key[0]] = _Namespace(key[0])
                self._tasks.supervise(f"certificates of {space.name}", partial(self._work, space))
            gateway = next(((parent.namespace, parent.name) for parent, _ in parents_of(route)), None)
            regarding = reference(resource, *key, route["metadata"]["uid"])
            space.routes[resource.kind, key[1]] = _Request(regarding, wanted, gateway, bool(names.class_of(route)))
            space.changed.set()
        elif space and space.routes.pop((resource.kind, key[1]), None):
            space.changed.set()

    def _on_secret(self, key: tuple[str, str], _secret: Object | None) -> None:
        if (space := self._namespaces.get(key[0])) and (certificate := space.certificates.get(key[1])):
            certificate.check_at = 0
            space.changed.set()

    async def _work(self, space: _Namespace) -> None:
        """Keep the certificates of one namespace current. Ends an hour after its last route is gone."""
        while True:
            await asyncio.sleep(PAUSE_SECONDS)
            space.changed.clear()
            owners = self._update_wanted(space)
            # Handle certificates with failing orders last, so that they do not use up the budget that renewals need.
            for name, certificate in sorted(space.certificates.items(), key=lambda item: item[1].order_at):
                if certificate.check_at <= time.monotonic():
                    await self._check(space, name, certificate, owners[name])
            self._failures_changed.set()
            delay = min((each.check_at - time.monotonic() for each in space.certificates.values()), default=HOUR)
            if not await space.changed.wait(delay) and not space.routes and not space.certificates:
                del self._namespaces[space.name]
                return

    def _update_wanted(self, space: _Namespace) -> dict[str, Object]:
        """Merge the routes' requests into `space.certificates`.

        Returns a map from each Secret's name to the route on which its Events are recorded.
        """
        hosts: dict[str, set[str]] = {}
        owners: dict[str, Object] = {}
        for route, wanted, *_ in self._requests(space):
            for name, own in wanted.items():
                if name not in hosts and len(hosts) >= certificates.SECRETS_MAX:
                    continue
                if len(hosts.setdefault(name, set())) <= certificates.HOSTS_MAX:
                    hosts[name] |= own
                owners[name] = route
        kept = {name: each for name, each in space.certificates.items() if each.hosts == hosts.get(name)}
        space.certificates = {name: kept.get(name) or _Certificate(own) for name, own in hosts.items()}
        return owners

    async def _check(self, space: _Namespace, name: str, certificate: _Certificate, route: Object) -> None:
        certificate.check_at = time.monotonic() + HOUR  # Check again within an hour, because the wall clock may jump.
        try:
            if await self._renew_if_due(space, name, certificate):
                text = f"Secret {name} has a new certificate for {', '.join(sorted(certificate.hosts))}"
                self._recorder.record(Event(route, "CertificateIssued", text))
                log.info("certificate issued", extra={"namespace": space.name, "secret": name})
            certificate.error = ""
        except _TraefikNotReady:
            # Record no error, because `knarr status` already reports that Traefik is not ready. The next check starts
            # when Traefik is ready.
            certificate.error = ""
        except (ApiError, Refusal) as error:
            certificate.check_at = max(certificate.order_at, time.monotonic() + LOCAL_RETRY_SECONDS)
            certificate.error = error.message[:MESSAGE_CHARACTERS_MAX]
            self._failures_changed.set()

    async def _renew_if_due(self, space: _Namespace, name: str, certificate: _Certificate) -> bool:
        """Renew a certificate if that is due. Returns whether a new one was stored. Raises ApiError, Refusal."""
        if why := certificates.why_impossible(name, certificate.hosts):
            raise Refusal(why)
        secret = own_object("Secret", name, space.name, type="kubernetes.io/tls")
        with suppress(NotFound):
            secret = await self._client.get(SECRETS, name, space.name)
        if not is_own(secret):
            raise Refusal("knarr has not created this Secret, and will not overwrite it; delete it or name another")
        renewal_time = certificates.renewal_time(secret, certificate.hosts, self._server)
        if (remaining := renewal_time - time.time()) > 0:
            certificate.check_at = min(certificate.check_at, time.monotonic() + remaining)
            certificate.unsaved = None
            return False
        secret["metadata"].setdefault("annotations", {})[certificates.SERVER_ANNOTATION] = self._server
        if certificate.unsaved is None:
            # Dry-run the write first, so that no order is wasted if a quota rejects the Secret.
            await self._write(secret, {"tls.crt": "", "tls.key": ""}, dryRun="All")
            certificate.unsaved = await self._order(space, certificate, Orders.RENEWALS if renewal_time else Orders.ALL)
        await self._write(secret, certificate.unsaved)
        certificate.unsaved = None
        return True

    async def _write(self, secret: Object, data: dict[str, str], **query: str) -> None:
        metadata = secret["metadata"]
        method, name = ("PUT", metadata["name"]) if "uid" in metadata else ("POST", "")
        await self._client.call(method, SECRETS.path(metadata["namespace"], name), query, secret | {"stringData": data})

    async def _order(self, space: _Namespace, certificate: _Certificate, needed: Orders) -> dict[str, str]:
        if time.monotonic() < certificate.order_at:
            raise Refusal(certificate.error or "the last order has failed")
        self._require_traefik(needed)
        if len(space.order_times) == ORDERS_PER_HOUR and time.monotonic() - space.order_times[0] < HOUR:
            raise Refusal(f"waiting, because this namespace has made {ORDERS_PER_HOUR} orders within an hour")
        require_acme_library()
        account = account_key_of(await self._client.get(SECRETS, names.ACCOUNT_SECRET, NAMESPACE))
        try:
            async with self._slots:
                self._require_traefik(needed)
                space.order_times.append(time.monotonic())
                data = await run_order(self._settings, account, sorted(certificate.hosts))
        except Refusal:
            self._require_traefik(needed)
            if certificate.order_at:  # This order was not an early retry.
                certificate.is_retried_early = False
            certificate.order_at = time.monotonic() + certificate.delay_after_failure()
            raise
        certificate.backoff.reset()
        certificate.failure_count = 0
        certificate.order_at = 0
        certificate.is_retried_early = False
        return data

    def _require_traefik(self, needed: Orders) -> None:
        if self._allowed < needed:
            raise _TraefikNotReady

    async def _publish_failures(self) -> None:
        published = None
        while True:
            self.on_failures_changed()
            failures = certificates.failure_lines(map(self._failure_lines, self._namespaces.values()))
            if failures != published:
                await health.publish(self._client, names.FAILURES, failures)
                published = failures
            await asyncio.sleep(PAUSE_SECONDS)
            await self._failures_changed.wait()

    def _failure_lines(self, space: _Namespace) -> list[str]:
        """One line for each Secret that lacks its certificate, and for each route that names no Secret."""
        lines: dict[str, str] = {}
        for request in self._requests(space):
            route = "{kind} {namespace}/{name}".format_map(request.route)
            for name, error in _errors(space, request):
                line = f"{space.name}/{name}: {error} (for {route})" if name else f"for {route}: {error}"
                lines.setdefault(name or route, line)
        return list(lines.values())


def _errors(space: _Namespace, request: _Request) -> Iterator[tuple[str, str]]:
    """For one route: each Secret that lacks its certificate, with the reason."""
    for name in request.hosts:
        if certificate := space.certificates.get(name):
            if certificate.error:
                yield name, certificate.error
        elif len(space.certificates) >= certificates.SECRETS_MAX:
            yield name, f"a namespace can have at most {certificates.SECRETS_MAX} certificates"


def require_acme_library() -> None:
    if find_spec("acme") is None:
        hint = f"run `{sys.executable} -m pip install acme` on every master"
        raise Refusal("ACME needs the Python package acme on every master", hint)


def account_key_of(secret: Object) -> str:
    return base64.b64decode((secret.get("data") or {}).get("key", "")).decode(errors="replace")


async def run_order(settings: IngressSettings, account_key: str, hosts: list[str]) -> dict[str, str]:
    """Run acme_client.py, and return the data for a Secret. Raises Refusal."""
    order: Order = {"settings": asdict(settings), "account": account_key, "hosts": hosts}
    pipe = asyncio.subprocess.PIPE
    child = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-m", "knarr.cluster.ingress.acme_client", stdin=pipe, stdout=pipe, stderr=pipe
    )
    try:
        async with asyncio.timeout(ORDER_SECONDS_MAX):
            output, error = await child.communicate(json.dumps(order).encode())
    except TimeoutError:
        raise Refusal(f"the order did not finish in {ORDER_SECONDS_MAX} s") from None
    finally:
        if child.returncode is None:
            child.kill()
            await child.wait()
    if child.returncode:
        raise Refusal(error.decode(errors="replace").strip().rpartition("\n")[2] or "the order's process was killed")
    data: dict[str, str] = json.loads(output)
    return data
