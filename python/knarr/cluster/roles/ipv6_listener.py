"""Lets this master also listen on the host's IPv6 address, once the cluster has IPv6 or --node-ip names one."""

import logging

from knarr.apiserver import ApiServer
from knarr.apiserver.local import ANY_REVISION
from knarr.cluster.config import Config, load, write_private
from knarr.cluster.pki.prepare import ensure_certificates, lock_directory
from knarr.cluster.refusal import Refusal
from knarr.conventions import ipv6
from knarr.errors import StatusError
from knarr.kits.objects import Object
lazy from knarr.network.linux.ipv6 import detect_address

log = logging.getLogger(__name__)


class Ipv6Listener:
    """Listens on the host's IPv6 address.

    The address may be assigned late, or change when the network's prefix changes. Neither case affects IPv4.
    """

    def __init__(self, config: Config, server: ApiServer) -> None:
        self._config = config
        self._server = server
        self._address = ""
        self._listening: set[str] = set()  # A socket stays bound when its address is gone.
        self._failure = ""

    def follow(self) -> None:
        """Serve on the present address. After a failure, the next call tries again."""
        try:
            address = self._config.ipv6_node_ip or self._detect()
            if address and address != self._address:
                self._serve(address)
            self._failure = ""
        except (OSError, ValueError, Refusal, StatusError) as error:
            if str(error) != self._failure:
                log.warning("could not serve on IPv6", extra={"error": str(error)})
            self._failure = str(error)

    def _detect(self) -> str:
        if not self._has_ipv6():
            return ""
        return detect_address(self._config.node_ip, self._address or self._address_of_node())

    def _address_of_node(self) -> str:
        """The IPv6 address in this host's Node, or "". The agent keeps that address across a restart."""
        return next(map(str, ipv6.node_addresses(self._find("nodes", self._config.node_name))), "")

    def _has_ipv6(self) -> bool:
        system = self._find("namespaces", "kube-system")
        return bool(system and ipv6.pod_ranges(system))

    def _find(self, plural: str, name: str) -> Object:
        try:
            found: Object = self._server.local.request("get", "", "v1", plural, "", name, query=ANY_REVISION)
        except StatusError as error:
            if error.code in (404, 503):  # This master has not caught up yet.
                return {}
            raise
        return found

    def _serve(self, address: str) -> None:
        paths = self._config.paths
        with lock_directory(paths.data_dir):
            write_private(paths.ipv6_address, address.encode())
            ensure_certificates(load(self._config.data_dir))
        self._server.gateway.reload_certificates()
        if address not in self._listening:
            self._server.gateway.serve(
                address, self._config.port, paths.pki / "apiserver.crt", paths.pki / "apiserver.key"
            )
            self._listening.add(address)
        self._address = address
        log.info("serving", extra={"address": address, "port": self._config.port})
