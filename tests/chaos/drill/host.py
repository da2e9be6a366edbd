"""One host of the drill: a network namespace, a small disk, a clock, and the ways to reach what runs there."""

import http.client
import json
import os
import shutil
import signal
import ssl
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from knarr.kits.system.process import KILL_SECONDS_MAX, Process

from tests.chaos.drill.invariants import Group
from tests.support.hosts import SET_HOSTNAME, ip

DISK_BYTES = 1 << 30
REQUEST_SECONDS = 5.0
RUNTIME_ENTRIES = ("agent", "containerd", "logs", "run")  # they describe running processes, so copies leave them out


class Response(NamedTuple):
    """code: 0 if there was no response."""

    code: int
    body: Any = None
    group: Group | None = None


@dataclass(eq=False)
class Host:
    """lost: the owner believes that it will never return, and cannot reach it."""

    name: str
    master: bool
    namespace: str
    address: str
    folder: Path
    lost: bool = False
    disk_full: bool = False
    clock_shift: int = 0

    def __post_init__(self) -> None:
        self.disk.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", self.disk], check=True)
        self.clock_file.touch()
        self.set_clock(0)

    @property
    def disk(self) -> Path:
        return self.folder / "disk"

    @property
    def data_dir(self) -> Path:
        return self.disk / "knarr"

    @property
    def clock_file(self) -> Path:
        return self.folder / "clock"

    @property
    def prefix(self) -> tuple[str, ...]:
        return ("nsenter", f"--net=/run/netns/{self.namespace}", "unshare", "--uts", "sh", "-c", SET_HOSTNAME)

    def set_clock(self, shift_seconds: int) -> None:
        self.clock_shift = shift_seconds
        with self.clock_file.open("r+b") as file:  # in place, because processes have it mapped
            file.write(struct.pack("q", shift_seconds))

    def set_disk_full(self, full: bool) -> None:
        """Shrink the disk to what is in use, or give it its size back."""
        self.disk_full = full
        size = shutil.disk_usage(self.disk).used + (4 << 20) if full else DISK_BYTES
        subprocess.run(["mount", "-o", f"remount,size={size}", self.disk], check=True)
        filler = self.disk / "filler"
        if full:
            with suppress(OSError):
                filler.write_bytes(bytes(16 << 20))
        else:
            filler.unlink(missing_ok=True)

    def set_address(self, address: str) -> None:
        ip("-n", self.namespace, "address", "del", f"{self.address}/24", "dev", "eth0")
        ip("-n", self.namespace, "address", "add", f"{address}/24", "dev", "eth0")
        ip("-n", self.namespace, "route", "replace", "default", "via", f"{address.rpartition('.')[0]}.1")
        self.address = address

    def set_connected(self, connected: bool) -> None:
        ip("-n", self.namespace, "link", "set", "eth0", "up" if connected else "down")
        if connected:
            self.set_address(self.address)  # its routes went with the link

    def processes(self) -> list[Process]:
        """The supervisor, then its roles. The drill has its own PID namespace, so it started all that it sees."""
        found = []
        for entry in filter(str.isdigit, os.listdir("/proc")):
            with suppress(OSError):
                words = Path("/proc", entry, "cmdline").read_bytes().split(b"\0")
                ours = os.fsencode(self.data_dir) in words and b"python" in words[0]
                if ours and (process := Process.of(int(entry))):
                    found.append((b"up" not in words, process))
        return [process for _, process in sorted(found, key=lambda each: each[0])]

    def kill(self) -> None:
        """Kill knarr's processes. The containers keep running."""
        while processes := self.processes():
            for process in processes:
                process.signal(signal.SIGKILL)
            for process in processes:
                process.wait(KILL_SECONDS_MAX)

    @contextmanager
    def paused(self) -> Iterator[None]:
        processes = self.processes()
        for process in processes:
            process.signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for process in processes:
                process.signal(signal.SIGCONT)

    def copy_to(self, target: Path) -> None:
        """Copy the data directory at one instant, like a snapshot of a virtual machine."""
        target.mkdir(mode=0o700)
        with self.paused():
            entries = [each for each in self.data_dir.iterdir() if each.name not in RUNTIME_ENTRIES]
            subprocess.run(["cp", "-a", *entries, target], check=True)

    def recorded_group(self) -> Group | None:
        try:
            group = json.loads((self.data_dir / "group.json").read_bytes())["group"]
            return Group(int(group["founded"]), int(group["recoveries"]), str(group["id"]))
        except OSError, ValueError, KeyError, TypeError:
            return None

    def fallback_address(self) -> str | None:
        """The address through which this node joined, if it has lost its list of masters and so knows no other."""
        with suppress(OSError, ValueError):
            if json.loads((self.data_dir / "masters.json").read_bytes()):
                return None
        try:
            return str(json.loads((self.data_dir / "config.json").read_bytes())["join"]).rpartition(":")[0]
        except OSError, ValueError, KeyError:
            return None

    def request(self, method: str, path: str, body: Any = None, seconds: float = REQUEST_SECONDS) -> Response:
        """Ask this master's own API server, as its administrator."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # Its certificate may be for an old address or a wrong date. What matters is whether it serves at all.
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(self.address, 6443, timeout=seconds, context=context)
        try:
            context.load_cert_chain(self.data_dir / "pki/admin.crt", self.data_dir / "pki/admin.key")
            connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            content = response.read()
        except OSError, http.client.HTTPException:
            return Response(0)
        finally:
            connection.close()
        group = None
        if header := response.getheader("knarr-group"):
            name, recoveries, founded, *_ = header.split("/")
            group = Group(int(founded), int(recoveries), name)
        return Response(response.status, json.loads(content) if content.startswith(b"{") else content, group)
