"""WireGuard links, set up with wg-quick as docs/operating/vpn.md says. It runs wireguard-go if the kernel has no
module."""

import secrets
import subprocess
from collections.abc import Sequence
from pathlib import Path

PORT = 51820


class WireGuard:
    """One host's link. address: with its prefix length. options: further lines of the section Interface."""

    def __init__(self, folder: Path, namespace: str, address: str, *options: str) -> None:
        self.name = f"wg{secrets.token_hex(4)}"  # The sockets of wireguard-go are shared by all namespaces.
        self.address = address.partition("/")[0]
        self._namespace, self._file = namespace, folder / f"{self.name}.conf"
        private_key = _output("wg", "genkey")
        self.public_key = _output("wg", "pubkey", stdin=private_key)
        self._lines = ["[Interface]", f"PrivateKey = {private_key}", f"Address = {address}", f"ListenPort = {PORT}"]
        self._lines += options
        self._is_up = False

    def add_peer(self, peer: WireGuard, allowed: Sequence[str] = (), endpoint: str = "") -> None:
        """allowed: by default only the peer's own address."""
        self._lines += ["[Peer]", f"PublicKey = {peer.public_key}"]
        self._lines += [f"AllowedIPs = {', '.join(allowed or [f'{peer.address}/32'])}"]
        if endpoint:
            self._lines += [f"Endpoint = {endpoint}:{PORT}", "PersistentKeepalive = 25"]

    def up(self) -> None:
        self._file.touch(0o600)
        self._file.write_text("\n".join(self._lines) + "\n")
        self._quick("up")
        self._is_up = True

    def down(self) -> None:
        """Delete the link, which also ends its wireguard-go."""
        if self._is_up:
            self._quick("down")
            self._is_up = False

    def _quick(self, action: str) -> None:
        # A pipe would stay open as long as wireguard-go runs.
        command = ["nsenter", f"--net=/run/netns/{self._namespace}", "wg-quick", action, str(self._file)]
        log = self._file.with_suffix(".log")
        with log.open("w") as output:
            done = subprocess.run(command, stdout=output, stderr=output, check=False)
        assert done.returncode == 0, log.read_text()


def _output(*command: str, stdin: str = "") -> str:
    return subprocess.run(command, input=stdin, check=True, capture_output=True, text=True).stdout.strip()
