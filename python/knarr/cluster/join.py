"""`knarr join`: adds this host to a cluster, as a node or a master.

The host first fetches the CA from the given server, and trusts it only if its key has the given hash. From then on
it accepts only servers with a certificate of that CA. It writes no files before the cluster has accepted it.
"""

from __future__ import annotations

import asyncio
import base64
import dataclasses
import re
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from urllib.parse import urlsplit

from knarr.client.errors import ApiError, ConnectionFailed, Unauthorized
from knarr.client.kubeconfig import Connection
from knarr.client.tunnel import server_time
from knarr.cluster import audit, encryption, lifecycle, log_config, raft_ca, rotation_state, security, startup
from knarr.cluster.address import source_address
from knarr.cluster.config import DEFAULTS, Config, is_given, load, remembered, resolved, settle, write_private
from knarr.cluster.health import REJECTED, no_response, send, why_unavailable
from knarr.cluster.masters import introduce, remember
from knarr.cluster.prepare import make_data_dir, undo
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import SHARED, describe
from knarr.cluster.tokens import TOKEN
from knarr.cluster.waiting import wait_until
from knarr.kits.deadline import Deadline
from knarr.kits.pem import blocks

CLOCK_SECONDS_MAX = 60.0  # certificates and Leases need clocks that agree; certificates are valid from 5 minutes ago
RESPONSE_SECONDS_MAX = 60.0
BUSY_SECONDS_MAX = 120.0  # longer than an election, and than the Lease of a node that was reset
SHARED_DEFAULTS = {name: DEFAULTS[name] for name in SHARED}  # an older master does not send the settings that it lacks
Say = Callable[[str], None]
NO_RESPONSE = "check that a master runs there, and run `knarr check` on it to see whether its firewall is open"
ANOTHER = "on a master, run `knarr token create --print-join-command`, and use the command that it prints"


def join(
    data_dir: str | None,
    server: str,
    token: str,
    ca_hash: str,
    master: bool,
    given: Mapping[str, Any],
    say: Say,
) -> None:
    """Join and start; returns once the node is Ready. If the host has already joined, only starts it. Raises
    Refusal."""
    url = checked_server(server)
    if not TOKEN.fullmatch(token):
        raise Refusal("--token is invalid; a token looks like abcdef.0123456789abcdef", ANOTHER)
    if not re.fullmatch(r"sha256:[0-9a-f]{64}", ca_hash):
        raise Refusal(f"--ca-hash {ca_hash!r} is invalid; a hash looks like sha256:HEX", ANOTHER)
    directory = resolved(data_dir)
    if remembered(directory):
        if not master and is_rejected_node(known := load(directory)):
            join_again(known, url, token, ca_hash, say)
        start_again(directory, url, ca_hash, master, given, say)
        return
    for name in ("kubeconfig", "tls_san"):
        if given.get(name) and not master:
            raise Refusal(f"--{name.replace('_', '-')} is for masters", "leave it out")
    detect = given.get("node_ip") in (None, "auto")
    chosen = {
        "node_ip": address_towards(url) if detect else given["node_ip"],
        "node_ip_detected": detect,
        "port": given.get("port") or urlsplit(url).port,
        "role": "master" if master else "node",
        "join": url.removeprefix("https://"),
    }
    config = security.with_files_read(settle(directory, {**given, **chosen}), say)
    given = {name: getattr(config, name) for name, value in given.items() if name in DEFAULTS and is_given(value)}
    if config.paths.store.exists():
        raise Refusal(
            f"{directory} holds a cluster's data, and {config.paths.config} is gone",
            "start it with `knarr up` and its flags, or name another directory with --data-dir",
        )
    there = config.paths.data_dir.exists()
    make_data_dir(config.paths)  # check this before the cluster relies on this host
    fresh = not any(config.paths.data_dir.iterdir())
    try:
        authority = trusted(url, ca_hash)
        cluster = cluster_settings(url, authority, token, say)
        settings = shared(dict(cluster.get("settings", {})), given)
        if master and "security" in cluster:
            settings |= inherit_security(config, cluster["security"])
        config = security.with_files_read(settle(directory, {**dataclasses.asdict(config), **settings}), say)
        log_config.check_files(config, None)
        audit.check_log_path(config, None)
        # The start below shows the warnings, and checks an external store, whose cluster id is not known yet.
        lifecycle.refuse_unfit(dataclasses.replace(config, store=""), lambda _warning: None)
        files = (ask_master if master else ask_node)(config, url, authority, token, given, say)
    except BaseException:  # an interrupt too
        if fresh:
            undo(config.paths, there)
        raise
    config = settle(directory, {**dataclasses.asdict(config), **files.settings})
    for path, content in files.contents.items():
        write_private(config.paths.data_dir / path, content)
    if files.encryption_keys:
        encryption.restore_keys(config, files.encryption_keys.encode())
    remember(config, files.masters)
    config.save()
    say(f"joined {url} as {config.node_name}")
    lifecycle.up_detached(config, say)


def inherit_security(config: Config, cluster: Mapping[str, Any]) -> dict[str, Any]:
    """Write the files of the cluster's security settings, and return the settings. Raises Refusal."""
    values, files = security.inherited(config, cluster)
    for path, content in files.items():
        write_private(config.paths.data_dir / path, content)
    return values


def start_again(directory: str, url: str, ca_hash: str, master: bool, given: Mapping[str, Any], say: Say) -> None:
    """Start a host that has already joined. Raises Refusal if it joined another cluster, or with another role."""
    known = load(directory)
    if not known.join or not authority_with((known.paths.pki / "ca.crt").read_text(), ca_hash):
        raise of_another_cluster(directory)
    if known.master != master:
        raise Refusal(f"this host has already joined as a {known.role}", "run `knarr leave` first")
    if not master:
        introduce(known, url.removeprefix("https://"))
    lifecycle.up_detached(startup.configure(startup.Requested(directory, dict(given), {}), say), say)


def is_rejected_node(config: Config) -> bool:
    """Whether this host is a node whose certificate has expired, or is rejected by its cluster."""
    from knarr.cluster.renewal import listed

    if config.master:
        return False
    expired = any(each.name == "agent" and each.days < 0 for each in listed(config))
    return expired or why_unavailable(config, "/readyz") == REJECTED


def join_again(config: Config, url: str, token: str, ca_hash: str, say: Say) -> None:
    """Give a node new certificates and stop its processes. Its pods, volumes and keys stay. Raises Refusal."""
    from knarr.cluster.pki import read_key

    authority, pki = trusted(url, ca_hash), config.paths.pki
    try:  # the server's chain leads back to every CA that its cluster had lately
        send(
            Connection((url,), (pki / "ca.crt").read_bytes()),
            lambda http: http.request("GET", "/ca.crt"),
            RESPONSE_SECONDS_MAX,
        )
    except ConnectionFailed:
        raise of_another_cluster(config.data_dir) from None
    files = ask_node(config, url, authority, token, {}, say, lambda name: read_key(pki / f"{name}.key"))
    lifecycle.end_servers(config, say)
    (pki / rotation_state.FILE).unlink(missing_ok=True)
    # The agent's certificate last: until then the host counts as rejected, so an interrupted command starts over.
    for path in sorted(files.contents, key=lambda path: path == "pki/agent.crt"):
        write_private(config.paths.data_dir / path, files.contents[path])
    remember(config, files.masters)
    say(f"joined {url} again as {config.node_name}")


def of_another_cluster(directory: str) -> Refusal:
    hint = "delete that cluster with `knarr reset`, or name another directory with --data-dir"
    if rotation_state.own(load(directory).paths.pki) is not None:  # a reset would delete the volumes
        hint = f"if the command or a restored snapshot is older than the present CA, see docs/keys.md. Otherwise {hint}"
    return Refusal(f"{directory} belongs to another cluster", hint)


def authority_with(bundle: str, ca_hash: str) -> str:
    """The one among several CAs (PEM) whose key has this hash; "" if there is none. Raises ValueError."""
    from knarr.kits.certificates import key_hash

    return next((each for each in blocks(bundle) if key_hash(each.encode()) == ca_hash), "")


@dataclass(frozen=True, slots=True)
class Told:
    """The cluster's response to this host. contents: of files in the data directory, by path."""

    settings: dict[str, Any]
    masters: list[str]
    contents: dict[str, bytes]
    encryption_keys: str = dataclasses.field(default="", repr=False)


def ask_node(
    config: Config,
    url: str,
    authority: str,
    token: str,
    given: Mapping[str, Any],
    say: Say,
    key_for: Callable[[str], Any] | None = None,
) -> Told:
    """Join as a node. The private keys never leave this host. key_for: gives existing ones by name. Raises Refusal."""
    from knarr.kits.certificates import make_key, pem_of_key, request

    keys = {name: key_for(name) if key_for else make_key() for name in ("agent", "kubelet", "proxy")}
    requests = {name: request(key) for name, key in keys.items()}
    asked = {"name": config.node_name, "address": config.node_ip, "requests": requests}
    answer = told(url, authority, token, asked, say)
    contents = {"pki/ca.crt": answer.get("authorities", authority).encode()}
    for name, key in keys.items():
        contents[f"pki/{name}.key"] = pem_of_key(key)
        contents[f"pki/{name}.crt"] = answer["certificates"][name].encode()
    return Told(shared(SHARED_DEFAULTS | answer["settings"], given), answer["masters"], contents)


def ask_master(config: Config, url: str, authority: str, token: str, given: Mapping[str, Any], say: Say) -> Told:
    """Join as a master: the response contains the cluster's private keys, and this host's identity among the masters.
    Raises Refusal."""
    asked: dict[str, Any] = {
        "name": config.node_name,
        "address": config.node_ip,
        "member": config.member_address,
        "raftCA": True,
    }
    asked["security"] = security.fingerprints(security.shared(config))
    answer = told(url, authority, token, asked, say)
    contents = {f"pki/{name}": content.encode() for name, content in answer["keys"].items()}
    settings = shared(SHARED_DEFAULTS | answer["settings"], given)
    if "store" not in answer:
        contents["invitation"] = base64.b64decode(answer["invitation"])
        if answer.get("raftCARequired"):
            contents[f"pki/{raft_ca.REQUIRED}"] = b""
        return Told(settings, answer["masters"], contents, answer.get("encryptionKeys", ""))
    # The files of the flags, if there are any, are this host's own.
    settings |= shared(answer["store"]["settings"], given)
    for name, content in answer["store"]["files"].items():
        if given.get(name) is None:
            contents[f"pki/{name}.pem"] = content.encode()
            settings[name] = str(config.paths.pki / f"{name}.pem")
    return Told(settings, answer["masters"], contents, answer.get("encryptionKeys", ""))


def checked_server(text: str) -> str:
    """--server as a URL without a path. Raises Refusal."""
    parts = urlsplit(text if "://" in text else f"https://{text}")
    try:
        port = parts.port or 6443
    except ValueError:
        port = 0
    if parts.scheme != "https" or not parts.hostname or not port or parts.path not in ("", "/"):
        raise Refusal(f"--server {text!r} is not a server's URL", "use one such as https://192.168.1.10:6443")
    host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    return f"https://{host}:{port}"


def address_towards(url: str) -> str:
    """The local address for connections to a server. Raises Refusal."""
    try:
        return source_address(urlsplit(url).hostname or "")
    except OSError as cause:
        raise Refusal(f"{url} cannot be reached: {cause.strerror}", "check --server and this host's routes") from None


def trusted(url: str, ca_hash: str) -> str:
    """The CA (PEM) of the cluster at `url`, if its key has this hash. Raises Refusal for another CA, or if this host's
    clock is wrong."""
    from knarr.kits.certificates import key_hash

    unverified = Connection((url,), insecure=True)
    try:
        authority = send(unverified, lambda http: http.request("GET", "/ca.crt"), RESPONSE_SECONDS_MAX)
        found = key_hash(authority)
        # Nothing vouches for the other CAs in this response.
        pinned = authority_with(authority.decode(), ca_hash)
        now = asyncio.run(server_time(unverified, RESPONSE_SECONDS_MAX))
    except (ConnectionFailed, OSError, EOFError) as cause:
        raise Refusal(no_response(url, cause), NO_RESPONSE) from None
    except (ApiError, ValueError):
        raise Refusal(f"{url} is not a knarr server: it does not publish a CA", ANOTHER) from None
    if not pinned:
        raise Refusal(f"{url} does not belong to the cluster of --ca-hash: its CA has {found}", ANOTHER)
    refuse_clock(now)
    return pinned


def refuse_clock(server_now: datetime | None) -> None:
    """Raises Refusal if the clocks of the server and this host differ."""
    ahead = time.time() - server_now.timestamp() if server_now else 0.0
    if abs(ahead) > CLOCK_SECONDS_MAX:
        how = f"{abs(ahead):.0f} s {'ahead of' if ahead > 0 else 'behind'}"
        raise Refusal(f"this host's clock is {how} the master's", "set the clock, preferably with NTP on all hosts")


def post(url: str, authority: str, token: str, body: dict[str, Any], say: Say | None) -> dict[str, Any]:
    """Send a request to join, and repeat it while the cluster asks for patience. Raises Refusal, ApiError."""
    connection = Connection((url,), ca=authority.encode(), token=token)
    response: dict[str, Any] = {}

    def pending() -> str:
        try:
            response.update(
                send(connection, lambda http: http.call("POST", "/knarr/v1/join", None, body), RESPONSE_SECONDS_MAX)
            )
        except ConnectionFailed as cause:
            if "the server's certificate" in cause.message:
                reason = cause.message.split(": ")[1]
                raise Refusal(f"{url} could not prove that it belongs to that cluster: {reason}", ANOTHER) from None
            raise Refusal(no_response(url, cause), NO_RESPONSE) from None
        except ApiError as error:
            if error.code in (429, 503) or error.retry_after:
                return error.message
            raise
        return ""

    wait_until(
        "the cluster to accept this host", pending, Deadline(BUSY_SECONDS_MAX), "see `knarr status` on a master", say
    )
    return response


def cluster_settings(url: str, authority: str, token: str, say: Say) -> dict[str, Any]:
    """The shared settings and, for a master, the security settings, so that the host can be checked against them before
    it joins. Empty if the master is too old for this request, or rejects the token: the request to join reports that.
    Raises Refusal."""
    try:
        return post(url, authority, token, {"settingsOnly": True}, say)
    except ApiError:
        return {}


def told(url: str, authority: str, token: str, asked: dict[str, Any], say: Say | None = None) -> dict[str, Any]:
    """The cluster's response to a request to join. Raises Refusal."""
    try:
        return post(url, authority, token, asked, say)
    except Unauthorized:
        raise Refusal("the token is unknown or has expired", ANOTHER) from None
    except ApiError as error:
        hint = HINTS.get(error.code, ANOTHER)
        if error.code == 409 and "member" in asked:
            hint += f"; a master that lost its disk comes back after `knarr member remove {asked['name']}` on another"
        raise Refusal(f"the cluster refuses: {error.message}", hint) from None


HINTS = {
    400: "name an address that the masters can reach with --node-ip; `knarr check` shows a closed firewall",
    409: "use a different name and address, with --node-name and --node-ip",
    422: "choose another --node-name or --node-ip",
    404: "the master runs an older version of knarr: upgrade it first",
}


def shared(settings: dict[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """The cluster's settings, applied to this host. Raises Refusal if the command line has other values."""
    for name, value in settings.items():
        if given.get(name) not in (None, tuple(value) if isinstance(value, list) else value):
            raise Refusal(f"--{name.replace('_', '-')} is {describe(value)} in this cluster", "leave it out")
    return settings
