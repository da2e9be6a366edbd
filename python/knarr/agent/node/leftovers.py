"""Removes what the CNI plugins and the runtime leave on a host after the last pod, for `knarr down`.

The plugins delete the rules of each pod, but not what the pods share: the bridge, portmap's chains, the `nat` table
that `iptables` created for those chains, and libcni's cache folder. Each of these is created again when needed. So it
is removed if it is empty, even if other programs use it too. Anything that is not empty stays. The masquerading table
is removed with the bridge.
"""

import json
import logging
import re
import shlex
import subprocess
from contextlib import suppress
from pathlib import Path

from knarr.kits.system.load import stretch
from knarr.kits.system.presence import exists, glob
from knarr.network.linux.links import list_links
from knarr.network.nft import NftError
from knarr.network.pod_routes import masquerade

from ..config import AgentConfig

log = logging.getLogger(__name__)

COMMAND_SECONDS = 120.0
BUILT_IN_CHAINS = ("PREROUTING", "INPUT", "OUTPUT", "POSTROUTING")
HOSTPORT = "CNI-HOSTPORT-"
DNAT = "CNI-HOSTPORT-DNAT"
FOLDERS = (
    "/var/lib/cni/results",
    "/var/lib/cni",
    "/run/containerd/s",
    "/run/containerd",
)
"""libcni and containerd's shims create these directories whatever their settings are. Children come first."""
RESULTS = Path(FOLDERS[0])


def remove(config: AgentConfig) -> None:
    """Remove the bridge, its rules and empty directories. A bridge with another node's pods stays."""
    if config.cri_endpoint:
        return
    if remove_bridge(config.bridge):
        try:
            masquerade.remove(config.bridge)
        except NftError as error:
            log.warning("could not remove a table", extra={"table": config.bridge, "error": error})
        remove_cni_results(config.bridge)
        for family in ("iptables", "ip6tables"):
            remove_rules(family, config.bridge)
    for folder in FOLDERS:
        with suppress(OSError):  # The folder is missing or in use.
            Path(folder).rmdir()


def remove_bridge(name: str) -> bool:
    """Remove the bridge of our CNI network; returns False if pods are still attached to it."""
    if not list_links("show", "dev", name):
        return True
    if list_links("show", "master", name):
        return False
    done = run("ip", "link", "delete", name)
    if done.returncode != 0:
        log.warning("could not remove a bridge", extra={"bridge": name, "error": done.stderr.strip()})
    return done.returncode == 0


def remove_cni_results(network: str, folder: Path = RESULTS) -> None:
    """Remove libcni's stale records of this network: those whose network namespaces are gone."""
    for path in glob(folder, f"{network}-*"):
        try:
            known = json.loads(path.read_bytes())
        except OSError, ValueError:
            continue
        sandboxes = [link["sandbox"] for link in known["result"].get("interfaces", ()) if link.get("sandbox")]
        if known["networkName"] == network and not any(exists(Path(sandbox)) for sandbox in sandboxes):
            # Remove all records of the container, including the loopback plugin's.
            for each in glob(folder, f"*-{known['containerId']}-*"):
                each.unlink(missing_ok=True)


def remove_rules(command: str, network: str) -> None:
    """Remove the network's rules in `nat`, portmap's chains if no port is mapped, and the table if it is empty."""
    saved = run(f"{command}-save", "-t", "nat")
    if saved.returncode != 0:
        return
    for arguments in removal_arguments(saved.stdout, network):
        done = run(command, "-w", "-t", "nat", *arguments)
        if done.returncode != 0:
            log.warning(
                "could not remove a rule", extra={"arguments": " ".join(arguments), "error": done.stderr.strip()}
            )
    family = "ip" if command == "iptables" else "ip6"
    chains = run("nft", "--json", "list", "table", family, "nat")
    if chains.returncode != 0:
        return
    found = json.loads(chains.stdout)["nftables"]
    kinds = {next(iter(entry)) for entry in found}
    names = [entry["chain"]["name"] for entry in found if "chain" in entry]
    if kinds <= {"metainfo", "table", "chain"} and set(names) <= set(BUILT_IN_CHAINS):
        # Delete the chains first, so that the transaction fails if another program has just added a rule.
        script = "".join(f"delete chain {family} nat {name}\n" for name in names) + f"delete table {family} nat\n"
        run("nft", "-f", "-", stdin=script)


def removal_arguments(saved: str, network: str) -> list[list[str]]:
    """Turn the output of iptables-save into iptables arguments that delete the network's rules, then its chains.

    The plugins mark the rules of a network with the name in its CNI configuration.
    """
    mark = f'dnat name: "{network}"'
    rules = [shlex.split(line) for line in saved.splitlines() if line.startswith("-A ")]
    chains = re.findall(r"^:(\S+) ", saved, re.MULTILINE)
    gone = {rule_target(rule) for rule in rules if rule[1] == DNAT and any(word.startswith(mark) for word in rule)}
    if not any(rule[1] == DNAT and rule_target(rule) not in gone for rule in rules):
        gone |= {chain for chain in chains if chain.startswith(HOSTPORT)}
    delete = [["-D", *rule[1:]] for rule in rules if rule_target(rule) in gone and rule[1] not in gone]
    present = [chain for chain in chains if chain in gone]
    return delete + [["-F", chain] for chain in present] + [["-X", chain] for chain in present]


def rule_target(rule: list[str]) -> str:
    """The target of a rule: a chain or a verdict."""
    return rule[rule.index("-j") + 1] if "-j" in rule[:-1] else ""


def run(*command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Run a command. The exit code is 127 if it is not installed, and 124 after a timeout."""
    try:
        return subprocess.run(
            command, input=stdin, capture_output=True, text=True, check=False, timeout=stretch(COMMAND_SECONDS)
        )
    except subprocess.TimeoutExpired as error:
        return subprocess.CompletedProcess(command, 124, "", str(error))
    except FileNotFoundError as error:
        return subprocess.CompletedProcess(command, 127, "", str(error))
