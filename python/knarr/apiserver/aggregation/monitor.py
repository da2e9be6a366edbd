"""Checks the server of one APIService.

Every master runs this check, because each master needs the server's documents. The leader also writes the condition
Available. Each APIService has its own thread, so that a hanging server does not delay the checks of other servers.
"""

import functools
import logging
import threading
import time
from collections.abc import Callable
from typing import Final

from knarr import _core
from knarr.apiserver.aggregation import documents
from knarr.apiserver.aggregation.api_services import (
    PASSED,
    RESOURCE,
    Availability,
    group_version,
    service_problem,
    with_availability,
)
from knarr.apiserver.http import JSON
from knarr.apiserver.local import ANY_REVISION, fenced_client
from knarr.apiserver.registry import Registry
from knarr.errors import Conflict, NotFound
from knarr.kits.objects import Object

log = logging.getLogger("knarr.apiserver")

_POLL_SECONDS: Final = 1.0  # How often the Service and its endpoints are read.
_RECHECK_SECONDS: Final = 30.0  # How often a working server is checked, as in Kubernetes.
_RETRY_SECONDS_MAX: Final = 8.0  # The back-off for a failing server doubles up to this.
_ATTEMPTS: Final = 5  # Each attempt goes to the next endpoint, and one success is enough.


class ApiServiceMonitor(threading.Thread):
    """Keeps the server's documents in `published`, which is None while the server is unreachable."""

    def __init__(
        self, registry: Registry, core: _core.Aggregator, api_service: Object, on_change: Callable[[], None]
    ) -> None:
        super().__init__(name="knarr-apiservice")
        self.published: documents.RemoteDocuments | None = None
        self._registry = registry
        self._fetch = functools.partial(core.fetch, *group_version(api_service))
        self._api_service = api_service
        self._on_change = on_change
        self._availability = PASSED
        self._last_inputs: object = None
        self._next_check_at = 0.0
        self._retry_seconds = _POLL_SECONDS
        self._last_error = ""
        self._woken = threading.Event()
        self._ended = False

    def update(self, api_service: Object) -> None:
        if api_service is not self._api_service:
            self._api_service = api_service
            self._woken.set()

    def stop(self) -> None:
        self._ended = True
        self._woken.set()

    def run(self) -> None:
        while not self._ended:
            try:
                self._check(self._api_service)
            except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception; the thread must go on
                self._warn("could not check an APIService", str(error))
            self._woken.wait(_POLL_SECONDS)
            self._woken.clear()

    def _check(self, api_service: Object) -> None:
        reference = api_service["spec"]["service"]
        service, slices = self._read_service(reference)
        # The UID differs if the APIService was recreated since the last check.
        inputs = api_service["metadata"]["uid"], api_service["spec"], service, slices
        if inputs != self._last_inputs or time.monotonic() >= self._next_check_at:
            self._availability = service_problem(reference, service, slices) or self._probe(api_service)
            # Download before writing the status, so that the API is in discovery once a client sees Available.
            self.published = self._download(api_service) if self._availability.available else None
            self._on_change()
            works = self.published is not None
            self._last_inputs = inputs
            self._next_check_at = time.monotonic() + (_RECHECK_SECONDS if works else self._retry_seconds)
            self._retry_seconds = _POLL_SECONDS if works else min(2 * self._retry_seconds, _RETRY_SECONDS_MAX)
        self._write_status(api_service)

    def _read_service(self, reference: Object) -> tuple[Object | None, list[Object]]:
        namespace, name = reference["namespace"], reference["name"]
        request = self._registry.local.request
        try:
            service = request("get", "", "v1", "services", namespace, name, query=ANY_REVISION)
        except NotFound:
            return None, []
        query = ANY_REVISION | {"labelSelector": f"kubernetes.io/service-name={name}"}
        return service, request("list", "discovery.k8s.io", "v1", "endpointslices", namespace, query=query)["items"]

    def _probe(self, api_service: Object) -> Availability:
        """Check that the server responds. As in Kubernetes, any certificate is accepted: no user data is sent."""
        reference, path = api_service["spec"]["service"], "/apis/{}/{}".format(*group_version(api_service))
        url = f"https://{reference['name']}.{reference['namespace']}.svc:{reference['port']}{path}"
        for _ in range(_ATTEMPTS):
            try:
                code = self._fetch(path, JSON, verify=False)[0]
            except ConnectionError as error:
                why = str(error)
                continue
            if 200 <= code < 300:
                return PASSED
            why = f"bad status from {url}: {code}"
        return Availability(False, "FailedDiscoveryCheck", f"failing or missing response from {url}: {why}")

    def _download(self, api_service: Object) -> documents.RemoteDocuments | None:
        for _ in range(_ATTEMPTS):
            try:
                return documents.download(self._fetch, group_version(api_service), self.published)
            except (ConnectionError, documents.DiscoveryError) as error:
                why = str(error)
        self._warn("could not read the discovery of an APIService", why)
        return None

    def _write_status(self, api_service: Object) -> None:
        desired = with_availability(api_service, self._availability)
        if desired is None or self._ended or not (term := self._registry.gateway.leads(0, 0)):
            return
        local = fenced_client(self._registry.local, term)
        try:
            local.request("update", *RESOURCE, "", desired["metadata"]["name"], "status", body=desired)
        except Conflict, NotFound:
            return  # The APIService has changed, so `update` or `stop` will be called.

    def _warn(self, message: str, error: str) -> None:
        if error != self._last_error and not self._ended:
            log.warning(message, extra={"apiservice": self._api_service["metadata"]["name"], "error": error})
        self._last_error = error
