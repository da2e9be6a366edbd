"""The tables `ip knarr-ufw` and `ip6 knarr-ufw`, which apply ufw's rules to node ports, load balancers and hostPorts.

ufw checks a host's ports in the hook `input`. A connection to a pod is translated first, and takes the hook `forward`.
So these tables repeat the operator's rules there, for the address and port that the client has used. The rules of
`ufw route` come first, and see the pod's address and port. The rate of `ufw limit` is not applied.
Source: ufw 0.36, `backend_iptables.py`.
"""

import re
from collections.abc import Iterator, Mapping

from knarr.network.elements import MASQUERADE, Elements
from knarr.network.family import IPV4, Family
from knarr.network.nft import FamilyTable, Nft

_VERDICTS = {"ACCEPT": "accept", "user-limit-accept": "accept", "DROP": "drop", "REJECT": "reject"}
"""By the target of a rule. The rules with other targets only log or count."""
_COMMENT = re.compile(r'--comment ("(\\.|[^"\\])*"|\S+)')
_OPTION = re.compile(r"(?<!\S)(-[sdiopj]|--[sd]port)s? (\S+)")


def _port_rules(listed: str, family: Family) -> list[str]:
    """ufw's rules in the syntax of nftables; empty if ufw is off. listed: the output of `iptables -S`."""
    prefix = "ufw-" if family is IPV4 else "ufw6-"
    lines = listed.splitlines()
    if f"-A {prefix}before-input -j {prefix}user-input" not in lines:
        return []
    ip = family.ip
    common = {"-i": "iifname", "-o": "oifname", "-p": "meta l4proto", "-s": f"{ip} saddr", "--sport": "th sport"}
    of_pod = common | {"-d": f"{ip} daddr", "--dport": "th dport"}
    of_host = common | {"-d": f"ct original {ip} daddr", "--dport": "ct original proto-dst"}
    return [
        *_translate_chain(lines, prefix, "user-forward", of_pod),
        *_translate_chain(lines, prefix, "user-input", of_host),
        "accept" if "-P INPUT ACCEPT" in lines else "drop",
    ]


def _translate_chain(lines: list[str], prefix: str, chain: str, fields: Mapping[str, str]) -> Iterator[str]:
    """fields: the nftables expression for each option of iptables."""
    for line in (each for each in lines if each.startswith(f"-A {prefix}{chain} ")):
        options = dict(_OPTION.findall(_COMMENT.sub("", line)))
        if verdict := _VERDICTS.get(options.pop("-j", "").removeprefix(prefix)):
            matches = [f"{fields[name]} {_translate_value(name, text)}" for name, text in options.items()]
            yield " ".join([*matches, verdict])


def _translate_value(option: str, text: str) -> str:
    if option in ("-i", "-o"):
        return f'"{re.sub(r"\+$", "*", text)}"'
    return f"{{ {text.replace(':', '-')} }}" if option.endswith("port") else text


class UfwTable(FamilyTable):
    """Checks the new connections that this host passes on to pods. Pods' own connections are not checked."""

    name = "knarr-ufw"

    def __init__(self, nft: Nft, family: Family, is_enabled: bool = True) -> None:
        super().__init__(nft, "", family)
        self._is_enabled = is_enabled
        self._rules: list[str] = []

    def base(self) -> list[str]:
        ip = self.address_family.ip
        return self.replacement(f"""
    chain ports {{ {"\n".join(self._rules)}
    }}
    chain translated {{
        {ip} saddr {{ {self.pod_ranges} }} accept
        {ip} daddr {{ {self.pod_ranges} }} goto ports
        meta mark & {MASQUERADE:#x} != 0 goto ports
    }}
    chain forward {{
        type filter hook forward priority filter;
        ct state new ct status dnat goto translated
    }}
""")

    def copy_rules(self, listed: str) -> None:
        """Write the table for this output of `iptables -S`. Raises NftError."""
        rules = _port_rules(listed, self.address_family) if self._is_enabled else []
        if rules != self._rules:
            self._rules = rules
            self.loaded = False
        self.repair()

    def repair(self) -> None:
        """Load the table if it is missing or out of date, or remove it if ufw is off. Raises NftError."""
        if self._rules:
            self.apply(Elements())
        else:
            self.ensure_removed()
