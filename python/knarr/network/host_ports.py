"""Restores the iptables rules of hostPorts after a flush, by running the CNI plugin portmap again."""

import json
import logging
import os
import re
import shutil
import time
from collections.abc import Sequence

from knarr.network.attachments import POD_LINK, Attachment
from knarr.network.family import FAMILIES, Family, family_of
from knarr.network.linux.links import iptables, list_links, run

log = logging.getLogger("knarr.network")

NOT_LOOPBACK = ["-s", "::/0", "!", "-d", "::1"]
"""The kernel cannot forward from ::1 to a pod, so a client of `localhost` would wait instead of trying IPv4. The first
condition is always true: some versions of the plugin take a list that begins with `!` for nftables."""
PLUGIN = {"type": "portmap", "capabilities": {"portMappings": True}, "snat": True, "conditionsV6": NOT_LOOPBACK}
CNI_VERSION = "0.4.0"
SHARED_JUMPS = {
    ("PREROUTING", "CNI-HOSTPORT-DNAT"),
    ("OUTPUT", "CNI-HOSTPORT-DNAT"),
    ("POSTROUTING", "CNI-HOSTPORT-MASQ"),
    ("CNI-HOSTPORT-MASQ", "MASQUERADE"),
    ("CNI-HOSTPORT-SETMARK", "MARK"),
}
"""Chain and target of the plugin's rules that all pods need."""
TEARDOWN_SECONDS = 1.0
"""The wait before restoring rules. A stopping sandbox loses its rules first, and usually its link within this time."""


def intact_sandboxes(listed: str) -> set[str]:
    """The ids of the sandboxes whose hostPort chain is reachable and has a DNAT rule.

    listed: the output of `iptables -t nat -S`.
    """
    jumps = set(re.findall(r"^-A (\S+) (?:.* )?-j (\S+)", listed, re.MULTILINE))
    entries = re.findall(r'id: \\"(\w+)\\".* -j (\S+)', listed) if jumps >= SHARED_JUMPS else []
    return {sandbox_id for sandbox_id, chain in entries if (chain, "DNAT") in jumps}


def has_rules(attachment: Attachment, family: Family) -> bool:
    """Whether portmap forwards any of the pod's ports in this family.

    The pod must have an address of the family, and a port's hostIP must be unset or of the same family.
    """
    if not family.select(each["address"] for each in attachment.result["ips"]):
        return False
    addresses = (each.get("hostIP") or each.get("HostIP") for each in attachment.port_mappings)
    return any(not address or family_of(address) is family for address in addresses)


def _list_nat_rules(family: Family) -> str:
    listed = iptables("-t", "nat", "-S", family=family)
    if listed.returncode:
        raise OSError(f"{family.iptables}: {listed.stderr.strip()}")
    return listed.stdout


class HostPorts:
    """Repairs hostPort rules. network: the name in the CNI configuration. bin_dirs: the plugin's search path."""

    def __init__(self, network: str, bin_dirs: Sequence[str]) -> None:
        self._network = network
        self._path = os.pathsep.join(bin_dirs)
        self._restored: dict[str, Attachment] = {}

    def repair(self, attachments: Sequence[Attachment], is_replaced: bool = False) -> None:
        """Restore the missing hostPort rules of these pods. Raises OSError.

        is_replaced: the runtime has switched to another network's plugins, and will not delete these rules when a pod
        ends. A later call deletes the rules instead.
        """
        desired = {each.sandbox_id: each for each in attachments if each.port_mappings}
        # Delete the restored rules of pods that are gone: the runtime may have done its cleanup before the restore.
        for sandbox_id in self._restored.keys() - desired.keys():
            self._run_portmap("DEL", self._restored[sandbox_id])
            del self._restored[sandbox_id]
        if is_replaced:
            self._restored |= desired
        broken: set[str] = set()
        for family in FAMILIES:
            if expected := {each.sandbox_id for each in desired.values() if has_rules(each, family)}:
                broken |= expected - intact_sandboxes(_list_nat_rules(family))
        missing = [each for each in desired.values() if each.sandbox_id in broken]
        if missing:
            time.sleep(TEARDOWN_SECONDS)
        for each in missing:
            if list_links("show", "dev", each.link):
                self._restored[each.sandbox_id] = each
                self._run_portmap("ADD", each)
                log.warning("host ports restored: sandbox=%s", each.sandbox_id)

    def _run_portmap(self, command: str, attachment: Attachment) -> None:
        program = shutil.which("portmap", path=self._path)
        if program is None:
            raise OSError(f"the CNI plugin portmap is not in {self._path}")
        config = {
            **PLUGIN,
            "cniVersion": attachment.result.get("cniVersion", CNI_VERSION),
            "name": self._network,
            "runtimeConfig": {"portMappings": attachment.port_mappings},
            "prevResult": attachment.result,
        }
        environment = {
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": attachment.sandbox_id,
            "CNI_NETNS": attachment.netns if command == "ADD" else "",
            "CNI_IFNAME": POD_LINK,
            "CNI_PATH": self._path,
        }
        done = run(program, stdin=json.dumps(config), environment=os.environ | environment)
        if done.returncode:
            raise OSError(f"the CNI plugin portmap failed: {done.stdout}{done.stderr}")
