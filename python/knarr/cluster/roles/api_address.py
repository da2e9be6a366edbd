"""Lets this master's server hold the API's virtual address. The code for it is loaded only if the address is set."""

import logging
import threading

from knarr.apiserver import ApiServer
from knarr.cluster.api import masters
from knarr.cluster.config import Config, load
from knarr.cluster.pki.prepare import ensure_certificates, lock_directory
from knarr.cluster.refusal import Refusal
lazy from knarr.client import Connection
lazy from knarr.network.virtual.announcer import Announcer
lazy from knarr.network.virtual.leases import MasterLeases

log = logging.getLogger(__name__)

START_SECONDS_MAX = 10.0


class ApiAddress:
    """Follows the setting `api-address` while the server runs."""

    def __init__(self, config: Config, server: ApiServer) -> None:
        self._config, self._server = config, server
        self._announcer: Announcer | None = None
        self._listening: set[str] = set()
        self._held = threading.Event()

    def start(self) -> None:
        """Become a candidate for holding the address.

        A sole master waits until it holds the address, because its join commands contain that address.
        """
        config = self._config
        if not config.api_address:
            return

        def open_leases() -> MasterLeases:
            ca, certificate, key = (config.paths.pki / name for name in ("ca.crt", "admin.crt", "admin.key"))
            trusted, files = ca.read_bytes(), (str(certificate), str(key))
            own = Connection((config.server_url,), trusted, files=files, ca_file=(str(ca), trusted))
            return MasterLeases(config.node_name, own)

        self._announcer = Announcer(config.node_name, (config.api_address,), open_leases, on_added=self._listen)
        self._announcer.start()
        if masters.known_addresses(config) == [masters.own_address(config)]:
            self._held.wait(START_SECONDS_MAX)

    def follow(self) -> None:
        """Apply a changed `api-address`. First update the certificate and the exported kubeconfig, then switch."""
        if self._server.settings.get("api_address", "") == self._config.api_address:
            return
        try:
            with lock_directory(self._config.paths.data_dir):
                config = load(self._config.data_dir)
                ensure_certificates(config)
            self._server.gateway.reload_certificates()
        except (OSError, ValueError, Refusal) as error:
            log.warning("could not issue a certificate for the API's address", extra={"error": str(error)})
            return
        self.stop()
        self._config = config
        self.start()

    def stop(self) -> None:
        """Hand the address over. Call this while the server is still running."""
        if self._announcer is not None:
            self._announcer.stop()
            self._announcer = None

    def _listen(self) -> None:
        """Listen on the API address.

        A socket can be bound only while the host has the address, but stays bound after the address is gone.
        """
        address, pki = self._config.api_address, self._config.paths.pki
        if address not in self._listening:
            self._server.gateway.serve(address, self._config.port, pki / "apiserver.crt", pki / "apiserver.key")
            self._listening.add(address)
        self._held.set()
