"""/knarr/v1/join: adds a host as a node or a master. /knarr/v1/certificates: a node renews its certificates.
/knarr/v1/leave: removes a host.

The host authenticates with a bootstrap token and sends certificate signing requests; its private keys never leave
it. The response contains the cluster's settings and its masters. The server decides what the certificates say, so a
node gets only its own identity, whatever it requests. Only a host with a token for masters gets the cluster's keys and
an invitation to the group of masters.

Each name belongs to one host, which is recorded in the node's Lease. So if two hosts join at the same time with the
same name, one is refused, even at different masters. A host with a token for nodes cannot take a live node's name.
When a name passes to a new host, the previous host loses its access (apiserver/hosts.py).
"""

import base64
import datetime
import ipaddress
import re
import socket
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives.asymmetric import ec
lazy from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey
lazy from cryptography.hazmat.primitives.serialization import load_pem_private_key

from knarr.apiserver import hosts, membership
from knarr.apiserver.bootstrap.ipv6 import read_ranges
from knarr.apiserver.context import BuiltInRoute, RouteContext, is_on_etcd
from knarr.apiserver.http import Request, Response, answer
from knarr.apiserver.local import CONTROL_PLANE
from knarr.apiserver.routes.encryption import keys_for_new_master
from knarr.conventions import node_leases
from knarr.conventions.ipv6 import Ipv6Ranges
from knarr.conventions.node_address import node_address, node_addresses
from knarr.conventions.old_hosts import HOST_TOO_OLD, OLDEST_FEATURE_LEVEL
from knarr.errors import Conflict, NotFound, StatusError
from knarr.kits.objects import Object
from knarr.kits.system.presence import exists
from knarr.kits.text.timestamps import parse_time
from knarr.network.pod_routes.pod_ranges import NAMESPACE, added_ranges
lazy from knarr.kits.crypto.certificates import (
    CertificateSpec,
    find_ca_for_key,
    general_names,
    pem_of,
    requested_key,
    sign,
)

JOIN, CERTIFICATES, LEAVE = "/knarr/v1/join", "/knarr/v1/certificates", "/knarr/v1/leave"
NODE_PREFIX = "system:node:"
ADDRESS_ANNOTATION = "knarr.dev/address"  # annotation of a node's Lease: the host that the name belongs to
MASTER_TOKEN_GROUP = "system:bootstrappers:knarr:masters"  # the group of a token for masters
KEYS = ("ca.crt", "ca.key", "sa.key", "sa.pub")
ROTATION_FILE = "rotation.state"  # This file exists in `pki` once a key has been replaced.
KUBELET_PORT = 10250
NODE_LEASES = ("coordination.k8s.io", "v1", "leases", "kube-node-lease")
PROBE_SECONDS = 3.5  # TCP repeats a lost SYN after 1 and 3 seconds
NODE_NAME = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
REVOCABLE_LENGTH_MAX = 200  # no certificate has a longer name
LEASE_SECONDS = 40  # The usual duration of a node's Lease. After it, another host may take the name.
#: For each optional field of a join request: its type, and how error messages name that type.
_OPTIONAL_FIELDS: dict[str, tuple[type, str]] = {
    "settingsOnly": (bool, "true or false"),
    "replaces": (bool, "true or false"),
    "member": (str, "a string"),
    "featureLevel": (int, "a whole number"),
    "security": (dict, "an object"),
    "knownSettings": (list, "a list of strings"),
}


def _check_optional_fields(body: Object) -> None:
    """Raises StatusError if a field is null or has the wrong type. Ignoring it could make a master join as a node."""
    for name, (wanted, description) in _OPTIONAL_FIELDS.items():
        value = body.get(name, wanted())
        items = value if isinstance(value, list) else ()
        if type(value) is not wanted or not all(isinstance(each, str) for each in items):
            raise StatusError.bad_request(f"{name} must be {description}")


def join(context: RouteContext, request: Request) -> Response:
    body = request.object("knarr.dev/v1", "Join")
    _check_optional_fields(body)
    if body.get("settingsOnly"):
        for_masters = {"security": dict(context.security)} if MASTER_TOKEN_GROUP in request.user.groups else {}
        return answer(request, {"settings": dict(context.settings), "ipv6": _describe_ipv6(context), **for_masters})
    name, address = required_string(body, "name"), validate_host_address(context, required_string(body, "address"))
    check_name(context, name, address)
    if get_node(context, name) is None:
        _require_outside_service_ranges(context, address)
    member = body.get("member")
    if member is not None and MASTER_TOKEN_GROUP not in request.user.groups:
        raise StatusError.forbidden("", "", "", "this token is for nodes; create one for a master with --master")
    # A node of 0.5 sends the same request as one of 0.6. It is refused when it registers (api/core/v1/node.py).
    if "knownSettings" not in body or (member is not None and body.get("featureLevel", 0) < OLDEST_FEATURE_LEVEL):
        raise invalid_error(HOST_TOO_OLD)
    if member is not None and body["featureLevel"] < context.store.standing()["level"]:
        raise invalid_error("this host runs an older version of knarr than the masters; upgrade it first")
    if member is not None and body.get("security", {}) != context.fingerprints():
        keys = ", ".join(context.fingerprints()) or "none"
        raise invalid_error(f"this host lacks the masters' security settings ({keys})")
    require_reachable(address)
    response: Object = {
        "settings": _settings_for(context, body),
        "masters": master_addresses(context),
        "group": context.group,
    }
    if member is None:
        public_keys = validated_csr_keys(context, name, address, body)
        claim_name(context, name, address, may_replace=False)
        joined = hosts.register_host(context.local, name, is_master=False, replaces=get_node(context, name) is not None)
        response["certificates"] = sign_certificates(context, name, address, public_keys, joined)
        response["authorities"] = (pki_dir(context) / "ca.crt").read_text()
        return answer(request, response)
    require_unused_identity(context, name, address)
    replaced = membership.replaceable_member(context, name) if body.get("replaces") else None
    # A master may replace a live node: with the CA's key, it could impersonate that node anyway.
    claim_name(context, name, address, may_replace=True, may_move=replaced is not None)
    if is_on_etcd(context):
        response["keys"] = admit_master(context, name)
        response["store"] = context.shares
        return answer(request, response | keys_for_new_master(context))
    try:
        if replaced is not None:
            context.store.remove_member(replaced["id"])
        response["invitation"] = base64.b64encode(context.store.add_member(name, str(member))).decode()
    except ValueError as cause:
        raise Conflict(str(cause)) from None
    except RuntimeError as cause:
        raise StatusError.unavailable(f"no master can be added now: {cause}") from None
    response["keys"] = admit_master(context, name)
    response["raftCARequired"] = True  # Without this, a master of 0.6 also trusts the cluster's CA on the Raft port.
    # Read the encryption keys last: from now on, a key rotation waits for this master.
    return answer(request, response | keys_for_new_master(context))


def _describe_ipv6(context: RouteContext) -> Object:
    pods, services, node_prefix = read_ranges(context.local)
    return {"pods": list(map(str, pods)), "services": list(map(str, services)), "nodePrefix": node_prefix}


def _settings_for(context: RouteContext, body: Object) -> Object:
    """The cluster's settings, limited to those that the joining host says it knows."""
    names = body["knownSettings"]
    settings = {name: value for name, value in context.settings.items() if name in names}
    # Drop the change times of the omitted settings too. Otherwise the host would conclude that those settings had been
    # changed to their defaults.
    if "changed_at" in settings:
        settings["changed_at"] = [each for each in settings["changed_at"] if each.partition("=")[0] in names]
    return settings


def admit_master(context: RouteContext, name: str) -> dict[str, str]:
    """Register a new master, and return the files for its `pki`. Call this after all checks. Raises StatusError."""
    folder = pki_dir(context)
    joined = hosts.register_host(context.local, name, is_master=True, replaces=get_node(context, name) is not None)
    files = {"joined": f"{name}:{joined}"}
    # Read the rotation's state last. A rotation writes its state before the keys, so the state can be used to update
    # any key file that is one stage behind.
    return files | {file: (folder / file).read_text() for file in (*KEYS, ROTATION_FILE) if exists(folder / file)}


def renew_certificates(context: RouteContext, request: Request) -> Response:
    body = request.object("knarr.dev/v1", "Renewal")
    if not request.user.name.startswith(NODE_PREFIX) or "system:nodes" not in request.user.groups:
        raise StatusError.forbidden("", "", "", "only a node can request its certificates")
    name = request.user.name.removeprefix(NODE_PREFIX)
    address = validate_host_address(context, required_string(body, "address"))
    node = get_node(context, name)
    if node is None:
        raise StatusError.forbidden("", "", "", f"node {name} is not registered")
    if address not in node_addresses(node):
        raise StatusError.forbidden("", "", "", f"{address} is not the address of node {name}")
    joined = "".join(request.user.extra.get(hosts.JOIN_TIME_KEY, ())[:1])
    keys = validated_csr_keys(context, name, address, body)
    certificates = sign_certificates(context, name, address, keys, int(joined) if joined.isdecimal() else 0)
    record_address(context, name, address)
    return answer(request, {"certificates": certificates})


def leave(context: RouteContext, request: Request) -> Response:
    """POST /knarr/v1/leave: revoke a host's credentials and delete its Node. A node may do this only for itself.

    The Node is deleted after the revocation, because otherwise the host could register again without its taints. For
    comparison, Kubernetes' node authorizer never lets a node delete its own Node.
    """
    body = request.object("knarr.dev/v1", "Departure")
    name = required_string(body, "name")
    is_administrator = "system:masters" in request.user.groups
    if not is_administrator and request.user.name != f"{NODE_PREFIX}{name}":
        raise StatusError.forbidden("", "", "", f"{request.user.name} cannot remove {name} from the cluster")
    is_master = CONTROL_PLANE in (get_node(context, name) or {}).get("metadata", {}).get("labels", {})
    is_revocable = _is_revocable(context, name)
    # A host may remove itself only if its credentials can be revoked. That needs a join time, which only a node's
    # certificate has.
    if not is_administrator and not (is_revocable and hosts.JOIN_TIME_KEY in request.user.extra):
        cure = f"run `knarr host remove {name}` on a master"
        raise StatusError.forbidden("", "", "", f"the credentials of {name} cannot be revoked; {cure}")
    # Dry-run the deletion before revoking. If a webhook refuses it, the host must still be able to try again.
    with suppress(NotFound):
        context.local.request("delete", "", "v1", "nodes", "", name, query={"dryRun": "All"})
    with suppress(NotFound):
        context.local.request("delete", *NODE_LEASES, name)
    if is_revocable:
        hosts.revoke_certificates(context.local, name, is_master)
    with suppress(NotFound):
        context.local.request("delete", "", "v1", "nodes", "", name)
    return answer(request, {"name": name})


def _is_revocable(context: RouteContext, name: str) -> bool:
    # Do not revoke a master that is still a member. On etcd, a stopped master is listed until its lease ends.
    remaining = [
        each for each in context.store.members()[1] if not is_on_etcd(context) or is_this_member(context, each)
    ]
    is_valid = len(name) <= REVOCABLE_LENGTH_MAX and NODE_NAME.fullmatch(name) is not None
    return is_valid and all(each["name"] != name for each in remaining)


def is_this_member(context: RouteContext, member: Object) -> bool:
    return bool(member["id"] == context.store.standing()["member"])


def required_string(body: Object, field: str) -> str:
    value = body.get(field)
    if not isinstance(value, str) or not value:
        raise StatusError.bad_request(f"{field} is required")
    return value


def invalid_error(message: str) -> StatusError:
    return StatusError(message, code=422, reason="Invalid")


def validate_host_address(context: RouteContext, given: str) -> str:
    """The address in canonical form. It goes into a serving certificate, so it must not be a name, or the address of a
    Service or pod. Raises StatusError."""
    try:
        address = ipaddress.ip_address(given)
    except ValueError:
        raise invalid_error(f"{given!r} is not an IP address") from None
    if address.is_unspecified or address.is_multicast or getattr(address, "ipv4_mapped", None) or "%" in given:
        raise invalid_error(f"{given} is not the address of a host")
    for field in ("service_cidr", "cluster_cidr"):
        if field in context.settings and address in ipaddress.ip_network(context.settings[field]):
            raise invalid_error(f"{address} is in the cluster's own range {context.settings[field]}")
    for added in added_ranges(context.local.request("get", "", "v1", "namespaces", name=NAMESPACE)):
        if address in added:
            raise invalid_error(f"{address} is in the cluster's own range {added}")
    ipv6 = read_ranges(context.local) if address.version == 6 else Ipv6Ranges()
    if holder := next((each for each in (*ipv6.pods, *ipv6.services) if address in each), None):
        raise invalid_error(f"{address} is in the cluster's own range {holder}")
    return str(address)


def _require_outside_service_ranges(context: RouteContext, address: str) -> None:
    """Raises StatusError if a Service could get the address of this new host."""
    for item in context.local.list("networking.k8s.io", "v1", "servicecidrs"):
        for text in item["spec"]["cidrs"]:
            if ipaddress.ip_address(address) in ipaddress.ip_network(text, strict=False):
                raise invalid_error(f"{address} is in the range {text} of the ServiceCIDR {item['metadata']['name']}")


def check_name(context: RouteContext, name: str, address: str) -> None:
    """Raises StatusError if the name is invalid, or if its certificate could impersonate a host, Service or pod."""
    if len(name) > 253 or not NODE_NAME.fullmatch(name):
        raise invalid_error(f"{name!r} is not a node name")
    if re.fullmatch(r"\d+(\.\d+){3}", name) and name != address:
        raise invalid_error(f"the node name {name} is the address of another host")
    domain = context.settings.get("cluster_domain", "cluster.local")
    if name.endswith((".svc", f".svc.{domain}", f".pod.{domain}")):
        raise Conflict(f"{name} belongs to a master, a Service or a pod")


def require_reachable(address: str) -> None:
    """Raises StatusError if this master cannot reach the node's port, which logs and exec need. Nothing listens there
    yet, so "connection refused" counts as success."""
    try:
        socket.create_connection((address, KUBELET_PORT), PROBE_SECONDS).close()
    except ConnectionRefusedError:
        return
    except OSError as cause:
        raise StatusError.bad_request(f"{address} cannot be reached from this server: {cause}") from None


def validated_csr_keys(
    context: RouteContext, name: str, address: str, body: Object
) -> dict[str, EllipticCurvePublicKey]:
    """Check that a node may have certificates for this name and address, and return the public keys in its signing
    requests. Raises StatusError."""
    pki_dir(context)
    requests = body.get("requests")
    files = sorted(spec.file for spec in node_certificate_specs(name, address))
    if not isinstance(requests, dict) or sorted(requests) != files:
        raise StatusError.bad_request(f"requests must be {', '.join(files)}")
    # Add the members' names and addresses, because this master's certificate contains only its own.
    members = context.store.members()[1]
    addresses = [each["address"].rpartition(":")[0].strip("[]") for each in members]
    require_unused_identity(context, name, address, [*(each["name"] for each in members), *addresses])
    try:
        return {file: requested_key(str(requests[file])) for file in files}
    except ValueError as cause:
        raise StatusError.bad_request(f"requests: {cause}") from None


def sign_certificates(
    context: RouteContext, name: str, address: str, keys: dict[str, EllipticCurvePublicKey], joined: int
) -> dict[str, str]:
    """A node's certificates for these keys. Raises StatusError."""
    folder = pki_dir(context)
    key = load_pem_private_key((folder / "ca.key").read_bytes(), None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise StatusError.internal("the certificate authority's key is not an ECDSA key")
    authority = find_ca_for_key((folder / "ca.crt").read_text(), key)
    specs = node_certificate_specs(name, address, joined)
    return {spec.file: pem_of(sign(spec, keys[spec.file], authority, key)) for spec in specs}


def require_unused_identity(context: RouteContext, name: str, address: str, masters: Iterable[str] = ()) -> None:
    """Raises StatusError if a certificate for this name and address could impersonate a master or another node.
    `masters` adds reserved names and addresses to those in this server's certificate."""
    serving = x509.load_pem_x509_certificate((pki_dir(context) / "apiserver.crt").read_bytes())
    own = serving.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    taken = general_names(each.lower() for each in (*(str(name.value) for name in own), *masters) if each)
    for each, given in zip(general_names((name, address)), (name, address), strict=True):
        if each in taken:
            raise Conflict(f"{given} belongs to a master")
    for lease in context.local.list(*NODE_LEASES):
        other = lease["metadata"]["name"]
        its_address = lease["metadata"].get("annotations", {}).get(ADDRESS_ANNOTATION)
        if other != name and its_address == address and is_lease_current(lease):
            raise Conflict(f"{address} is the address of node {other}")


def pki_dir(context: RouteContext) -> Path:
    if context.pki_dir is None:
        raise StatusError.unavailable("this server has no certificate authority")
    return Path(context.pki_dir)


def node_certificate_specs(name: str, address: str, joined: int = 0) -> list[Any]:
    """The contents of a node's certificates: for its agent, its server and its service proxy."""
    user, host = f"{NODE_PREFIX}{name}", f"{name}:{joined}"
    return [
        CertificateSpec("agent", user, "system:nodes", host=host),
        CertificateSpec("kubelet", user, "system:nodes", (name, address), host=host),
        CertificateSpec("proxy", "system:kube-proxy", host=host),
    ]


def claim_name(context: RouteContext, name: str, address: str, may_replace: bool, may_move: bool = False) -> None:
    """Record in the node's Lease that the name belongs to this host. Raises StatusError if another host has it.

    may_replace: whether the host may replace a live node that has the same address. A matching address alone proves
    nothing, because anybody can claim it.
    may_move: whether the host may take over the name at a new address, because the current holder is known to be down.
    """
    now = datetime.datetime.now(datetime.UTC)
    wanted: Object = {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": name, "namespace": "kube-node-lease", "annotations": {ADDRESS_ANNOTATION: address}},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": f"{now:%FT%T.%fZ}"},
    }
    found = context.local.get(wanted)
    try:
        if found is None:
            context.local.create(wanted)
            return
        node = get_node(context, name)
        # The first master never joined, so its Lease has no address.
        holder = found["metadata"].get("annotations", {}).get(ADDRESS_ANNOTATION) or node_address(node or {})
        if holder != address and is_lease_current(found) and not may_move:
            raise Conflict(f"node {name} already exists, at {holder or 'another host'}")
        if node is not None and is_lease_current(found) and not may_replace:
            # The holder may be this same host, just after a reset. Then the Lease will expire, and a retry succeeds.
            seconds = current_seconds(found)
            raise Conflict(f"node {name} was alive within the last {seconds:.0f} s", {"retryAfterSeconds": 2})
        metadata = found["metadata"]
        metadata["annotations"] = metadata.get("annotations", {}) | {ADDRESS_ANNOTATION: address}
        context.local.update(found | {"spec": wanted["spec"]})
    except StatusError as error:
        # Somebody else has written the Lease since it was read above.
        if error.code == 409 and "name" in (error.details or {}):
            raise Conflict(f"another host is joining as {name}") from None
        raise


def is_lease_current(lease: Object) -> bool:
    """Whether the Lease shows that the node was alive recently."""
    last = parse_time(lease.get("spec", {}).get("renewTime") or "1970-01-01T00:00:00Z")
    return datetime.datetime.now(datetime.UTC) - last < datetime.timedelta(seconds=current_seconds(lease))


def current_seconds(lease: Object) -> float:
    return node_leases.grace_seconds(node_leases.interval_of(lease), LEASE_SECONDS)


def record_address(context: RouteContext, name: str, address: str) -> None:
    """Record a node's current address in its Lease. This frees the previous address for other hosts."""
    patch = {"metadata": {"annotations": {ADDRESS_ANNOTATION: address}}}
    with suppress(NotFound):
        context.local.request("patch", *NODE_LEASES, name, body=patch, content_type="application/merge-patch+json")


def get_node(context: RouteContext, name: str) -> Object | None:
    return context.local.get({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}})


def master_addresses(context: RouteContext) -> list[str]:
    """The API address of each master."""
    return membership.api_addresses(context.store.members()[1]) or [f"{context.address}:{context.port}"]


ROUTES = [
    BuiltInRoute("POST", JOIN, join),
    BuiltInRoute("POST", CERTIFICATES, renew_certificates),
    BuiltInRoute("POST", LEAVE, leave),
]
