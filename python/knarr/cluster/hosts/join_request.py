"""The requests with which a host joins a cluster.

The host first fetches the CA from the given server. The CA is trusted only if its key has the given hash. From then on,
the host accepts only servers with a certificate of that CA.
"""

import asyncio
import base64
import dataclasses
import socket
import time
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, cast
from urllib.parse import urlsplit

from knarr import _core
from knarr.client.errors import ApiError, ConnectionFailed, Unauthorized
from knarr.client.kubeconfig import Connection
from knarr.client.tunnel import server_time
from knarr.cluster import address, encryption
from knarr.cluster.api import group_record
from knarr.cluster.api.admin_client import no_response_message, send
from knarr.cluster.api.group_record import Group, GroupRecord, parse_group
from knarr.cluster.api.masters import save_addresses
from knarr.cluster.api.old_masters import refuse_old_master
from knarr.cluster.config import DEFAULTS, Config, write_private
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import dual_stack, security, store_settings
from knarr.cluster.settings.host_config import FOLLOWED, SHARED
from knarr.cluster.waiting import Say, wait_until
from knarr.kits.crypto.pem import pem_blocks
from knarr.kits.crypto.tls import UntrustedCertificate
from knarr.kits.deadline import Deadline
from knarr.settings.setting import describe_value, flag_of
lazy from knarr.cluster.documents import JoinReply, JoinRequest
lazy from knarr.kits.crypto.certificates import create_signing_request, key_hash, make_key, pem_of_key

# The largest clock skew. Certificates and Leases need clocks that agree. Certificates are backdated by 5 minutes.
CLOCK_SECONDS_MAX = 60.0
RESPONSE_SECONDS_MAX = 60.0
HANDSHAKE_SECONDS_MAX = 10.0
# How long to retry while the cluster is busy. This outlasts an election, and the Lease of a node that was reset.
BUSY_SECONDS_MAX = 120.0
# The defaults for the settings that an older master does not know, and so does not send.
SHARED_DEFAULTS = {name: DEFAULTS[name] for name in (*SHARED, *FOLLOWED)}
NO_RESPONSE_HINT = "check that a master runs there, and run `knarr check` on it to see whether its firewall is open"
NEW_COMMAND_HINT = (
    "on a master, run `knarr token create --print-join-command`, with --master for a master,"
    " and use the command that it prints"
)


@dataclass(frozen=True, slots=True)
class JoinTarget:
    """The cluster that a join command names."""

    url: str
    token: str = dataclasses.field(repr=False)
    ca_hash: str

    @property
    def address(self) -> str:
        return self.url.removeprefix("https://")


def inherit_security(config: Config, cluster: Mapping[str, Any]) -> dict[str, Any]:
    """Write the files of the cluster's security settings, and return the settings. Raises Refusal."""
    values, files = security.inherit(config, cluster)
    for path, content in files.items():
        write_private(config.paths.data_dir / path, content)
    return values


def find_ca(bundle: str, ca_hash: str) -> str:
    """Search a PEM bundle for the CA whose key has this hash; "" if there is none. Raises ValueError."""
    return next((each for each in pem_blocks(bundle) if key_hash(each.encode()) == ca_hash), "")


@dataclass(frozen=True, slots=True)
class JoinResponse:
    settings: dict[str, Any]
    masters: list[str]
    contents: dict[str, bytes]  # The files for the data directory, by path.
    group: Group | None
    encryption_keys: str = dataclasses.field(default="", repr=False)


def save_identity(config: Config, response: JoinResponse) -> None:
    """Write a host's new identity and its settings. Raises Refusal, OSError."""
    # Write the agent's certificate last. Without it a node counts as damaged, so an interrupted join starts over.
    for path in sorted(response.contents, key=lambda path: path == "pki/agent.crt"):
        write_private(config.paths.data_dir / path, response.contents[path])
    if response.encryption_keys:
        encryption.restore_keys(config, response.encryption_keys.encode())
    save_addresses(config, response.masters)
    config.save()
    if response.group is None:
        config.paths.group.unlink(missing_ok=True)
    else:
        group_record.write(config, GroupRecord(response.group))


def join_as_node(
    config: Config,
    url: str,
    authority: str,
    token: str,
    given: Mapping[str, Any],
    say: Say,
) -> JoinResponse:
    """Join as a node. The private keys never leave this host. Raises Refusal."""
    keys = {name: make_key() for name in ("agent", "kubelet", "proxy")}
    requests = {name: create_signing_request(key) for name, key in keys.items()}
    request: JoinRequest = {"name": config.node_name, "address": config.node_ip, "requests": requests}
    response = request_join(url, authority, token, request, say)
    contents = {"pki/ca.crt": response.get("authorities", authority).encode()}
    for name, key in keys.items():
        contents[f"pki/{name}.key"] = pem_of_key(key)
        contents[f"pki/{name}.crt"] = response["certificates"][name].encode()
    settings = inherit_settings(SHARED_DEFAULTS | response["settings"], given)
    return JoinResponse(settings, response["masters"], contents, parse_group(response.get("group")))


def join_as_master(
    config: Config, url: str, authority: str, token: str, given: Mapping[str, Any], say: Say, replaces: bool = False
) -> JoinResponse:
    """Join as a master: the response contains the cluster's private keys, and this host's identity among the masters.
    replaces: whether this host takes the place of an existing member with the same name. Raises Refusal."""
    request: JoinRequest = {
        "name": config.node_name,
        "address": config.node_ip,
        "member": config.member_address,
        "raftCA": True,  # A master of 0.6 needs this to record the time of the join.
        "featureLevel": _core.FEATURE_LEVEL,
        "replaces": replaces,
    }
    request["security"] = security.host_fingerprints(config)
    response = request_join(url, authority, token, request, say)
    contents = {f"pki/{name}": content.encode() for name, content in response["keys"].items()}
    settings = inherit_settings(SHARED_DEFAULTS | response["settings"], given)
    group = parse_group(response.get("group"))
    if "store" not in response:
        # Reset a rejoining master's etcd settings, because the cluster may have migrated away from etcd.
        settings |= {name: DEFAULTS[name] for name in store_settings.ETCD_FIELDS} if replaces else {}
        contents["invitation"] = base64.b64decode(response["invitation"])
        return JoinResponse(settings, response["masters"], contents, group, response.get("encryptionKeys", ""))
    # If a flag of this host names a file, that file overrides the cluster's file.
    settings |= inherit_settings(response["store"]["settings"], given)
    for name, content in response["store"]["files"].items():
        if given.get(name) is None:
            contents[f"pki/{name}.pem"] = content.encode()
            settings[name] = str(config.paths.pki / f"{name}.pem")
    return JoinResponse(settings, response["masters"], contents, group, response.get("encryptionKeys", ""))


def fetch_pinned_ca(url: str, ca_hash: str) -> str:
    """The CA (PEM) of the cluster at `url`, if its key has this hash. Raises Refusal for another CA, for a master
    that is too old, or if this host's clock is wrong."""
    unverified = Connection((url,), insecure=True)
    try:
        authority = send(unverified, lambda http: http.request("GET", "/ca.crt"), RESPONSE_SECONDS_MAX)
        actual_hash = key_hash(authority)
        # Trust only the pinned CA: the other CAs in this response are unverified.
        pinned = find_ca(authority.decode(), ca_hash)
        now = asyncio.run(server_time(unverified, RESPONSE_SECONDS_MAX))
    except (ConnectionFailed, OSError, EOFError) as cause:
        raise Refusal(no_response_message(url, cause), _vpn_hint(url) or NO_RESPONSE_HINT) from None
    except ApiError, ValueError:
        raise Refusal(f"{url} is not a knarr server: it does not publish a CA", NEW_COMMAND_HINT) from None
    if not pinned:
        raise Refusal(f"{url} does not belong to the cluster of --ca-hash: its CA has {actual_hash}", NEW_COMMAND_HINT)
    check_clock(now)
    refuse_old_master(url, pinned.encode())
    return pinned


def _vpn_hint(url: str) -> str:
    """What to do if a master does not respond at its address on a VPN; "" for other addresses."""
    host = urlsplit(url).hostname or ""
    try:
        if not address.is_on_vpn(address.source_address(host)):
            return ""
        master = socket.gethostbyname(host)
    except OSError, UnicodeError:
        return ""
    return (
        "a master serves only at its own address. If `knarr status` there shows another one, run there"
        f" `knarr down`, then `knarr up --detach --node-ip {master}`. Otherwise check the VPN;"
        " see docs/operating/vpn.md"
    )


def check_clock(server_now: datetime | None) -> None:
    """Raises Refusal if the clocks of the server and this host differ."""
    ahead = time.time() - server_now.timestamp() if server_now else 0.0
    if abs(ahead) > CLOCK_SECONDS_MAX:
        how = f"{abs(ahead):.0f} s {'ahead of' if ahead > 0 else 'behind'}"
        raise Refusal(f"this host's clock is {how} the master's", "set the clock, preferably with NTP on all hosts")


def _certificate_problem(url: str, authority: str) -> str:
    """Why the server's certificate is not trusted; "" if it is trusted, or if there is no response.

    ConnectionFailed does not give the reason, so this tries another handshake, without the token.
    """
    try:
        asyncio.run(server_time(Connection((url,), ca=authority.encode()), HANDSHAKE_SECONDS_MAX))
    except UntrustedCertificate as error:
        return f"its certificate is not trusted ({error.verify_message})"
    except OSError, EOFError, ValueError:
        pass
    return ""


def post_join_request(url: str, authority: str, token: str, body: JoinRequest, say: Say | None) -> JoinReply:
    """Send a join request, and retry while the cluster is busy. Raises Refusal, ApiError."""
    connection = Connection((url,), ca=authority.encode(), token=token)
    response: JoinReply = {}

    def pending() -> str:
        try:
            reply = send(connection, lambda http: http.call("POST", "/knarr/v1/join", None, body), RESPONSE_SECONDS_MAX)
            response.update(cast("JoinReply", reply))
        except ConnectionFailed as cause:
            if reason := _certificate_problem(url, authority):
                raise Refusal(
                    f"{url} could not prove that it belongs to that cluster: {reason}", NEW_COMMAND_HINT
                ) from None
            raise Refusal(no_response_message(url, cause), NO_RESPONSE_HINT) from None
        except ApiError as error:
            if error.code in (429, 503) or error.retry_after:
                return error.message
            raise
        return ""

    wait_until(
        "the cluster to accept this host", pending, Deadline(BUSY_SECONDS_MAX), "see `knarr status` on a master", say
    )
    return response


def fetch_cluster_settings(url: str, authority: str, token: str, say: Say) -> JoinReply:
    """Fetch the cluster's settings, so that this host can be checked against them before it joins. Raises Refusal.

    Every host gets the shared settings, and a joining master also gets the security settings. The result is empty if
    the server rejects the token, which the later join request reports.
    """
    try:
        return post_join_request(url, authority, token, {"settingsOnly": True}, say)
    except ApiError:
        return {}


def request_join(url: str, authority: str, token: str, request: JoinRequest, say: Say | None = None) -> JoinReply:
    """Send the join request, and return the cluster's response. Raises Refusal."""
    try:
        known: JoinRequest = {"knownSettings": [*SHARED_DEFAULTS, "changed_at"]}
        return post_join_request(url, authority, token, request | known, say)
    except Unauthorized:
        raise Refusal("the token is unknown or has expired", NEW_COMMAND_HINT) from None
    except ApiError as error:
        hint = HINTS.get(error.code, NEW_COMMAND_HINT)
        if error.code == 409 and "member" in request:
            hint += f"; a master that lost its disk comes back after `knarr member remove {request['name']}` on another"
        raise Refusal(f"the cluster refuses: {error.message}", hint) from None


HINTS = {
    400: "name an address that the masters can reach with --node-ip; `knarr check` shows a closed firewall."
    " A host behind NAT joins through a VPN: see docs/operating/vpn.md",
    409: "use a different name and address, with --node-name and --node-ip",
    422: "choose another --node-name or --node-ip",
    503: "see `knarr status` on that master",
    504: "see `knarr status` on that master",
}


def inherit_settings(settings: dict[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """The cluster's settings, applied to this host. Raises Refusal if the command line has other values."""
    given = dual_stack.split_families(given)
    if given.get("node_cidr_mask_size_ipv4") is not None:
        given["node_cidr_mask_size"] = given["node_cidr_mask_size_ipv4"]
    for name, value in settings.items():
        if name in dual_stack.SEED_FIELDS:  # `check_ipv6` compares these fields with the ranges in effect.
            continue
        if given.get(name) not in (None, tuple(value) if isinstance(value, list) else value):
            raise Refusal(f"{flag_of(name)} is {describe_value(value)} in this cluster", "leave it out")
    return settings
