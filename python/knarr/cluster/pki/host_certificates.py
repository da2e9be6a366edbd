"""The cluster's certificates: a CA, which is created at the first start, and the certificates that it signs.

A master has the CA's key and signs its own certificates. A node does not have the key. On a node, this module only
checks the certificates from the join. The node asks a master to renew them (renewal.py).

The certificates for the Raft port (raft_ca.py) and for aggregated API servers have CAs of their own. Each master
derives their keys from the key of the cluster's CA, so they are never stored or sent.

Keys are ECDSA P-256, and files with keys have mode 0600. A certificate is replaced if it is missing, lacks a
required name, was signed by another CA, or has only a third of its lifetime left. The CA and the key that signs
ServiceAccount tokens change only in a rotation (keyring.py), during which `ca.crt` and `sa.pub` have two entries. The
subjects are those of Kubernetes' "PKI certificates and requirements", and also name the host.
"""

import datetime
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv6Address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from knarr.cluster.config import Config, write_private
from knarr.cluster.pki import credentials, keyring, kubeconfig, raft_ca
from knarr.cluster.pki.authorities import AUTHORITY_DAYS, FRONT_PROXY, RAFT
from knarr.cluster.pki.authorities import read_certificate as read_certificate
from knarr.cluster.pki.authorities import read_key as read_key
from knarr.cluster.pki.authorities import self_signed_authority as self_signed
from knarr.cluster.pki.repair_hints import RENEW, repair_hint
from knarr.cluster.refusal import Refusal
from knarr.kits.crypto.certificates import (
    CLOCK_SKEW,
    LEAF_DAYS,
    CertificateSpec,
    general_names,
    host_of,
    is_issued_by,
    make_key,
    pem_of,
    pem_of_key,
    pem_of_public_key,
    sign,
)
from knarr.kits.system.paths import make_directory
from knarr.kits.system.presence import exists

JOINED_FILE = "joined"  # This file holds the NAME:TIME that identifies a master in its certificates.
REPLACED_ADMIN_FILE = "admin.replaced"
# These certificates carry the chain of cross-signed CAs, because other programs may know only an earlier CA.
CHAINED_CERTIFICATES = ("apiserver", "kubelet", "kubelet-client")
# These entries of a data directory are written only after the CA and the token key exist.
CLUSTER_MARKERS = ("store", "config.json", "group.json", "masters.json", "invitation", "admin.conf", "agent.conf")


def master_certificate_specs(config: Config) -> list[CertificateSpec]:
    """The specs of a master's certificates. Only certificates signed by the cluster's CA are included."""
    serving = (
        "localhost",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",  # the issuer of tokens, whatever the domain
        f"kubernetes.default.svc.{config.cluster_domain}",
        config.node_name,
        config.node_ip,
        *_ipv6_addresses(config),
        "127.0.0.1",
        config.service_address(1),
        *config.tls_san,
        *([config.api_address] if config.api_address else []),
        *([config.control_plane_endpoint.rpartition(":")[0]] if config.control_plane_endpoint else []),
    )
    host_specs = [
        CertificateSpec("kubelet-client", "kube-apiserver-kubelet-client", "system:masters"),
        CertificateSpec("admin", "kubernetes-admin", "system:masters"),
        CertificateSpec("controllers", "system:kube-controller-manager"),
        CertificateSpec("proxy", "system:kube-proxy"),
        CertificateSpec("agent", f"system:node:{config.node_name}", "system:nodes"),
        CertificateSpec(
            "kubelet", f"system:node:{config.node_name}", "system:nodes", (config.node_name, config.node_ip)
        ),
    ]
    return [
        CertificateSpec("apiserver", "kube-apiserver", names=tuple(dict.fromkeys(serving))),
        *(replace(spec, host=host_identity(config)) for spec in host_specs),
    ]


def _ipv6_addresses(config: Config) -> list[str]:
    """The IPv6 address from the settings, or else the last address that the server detected; empty if neither."""
    with suppress(OSError, ValueError):
        return [config.ipv6_node_ip or str(IPv6Address(config.paths.ipv6_address.read_text()))]
    return []


def host_identity(config: Config) -> str:
    """The NAME:TIME in a master's certificates; "" if there is none for its current name."""
    path = config.paths.pki / JOINED_FILE
    host = path.read_text(errors="replace") if exists(path) else ""
    name, _, joined = host.rpartition(":")
    return host if name == config.node_name and joined.isdecimal() else ""


def member_certificate_spec(config: Config, file: str) -> CertificateSpec:
    """A master's certificate for the Raft port."""
    return CertificateSpec(file, f"knarr:member:{config.node_name}", "knarr:masters", (config.node_ip,), both=True)


def is_renewal_due(config: Config) -> bool:
    """Whether a node's certificates expire soon, were issued for an earlier address, or lack the host's NAME:TIME.

    Without NAME:TIME, a certificate cannot be revoked.
    """
    own = {name: read_certificate(config.paths.pki / f"{name}.crt") for name in credentials.NODE_FILES}
    if not host_of(own["proxy"]) or not has_names(own["kubelet"], (config.node_ip,)):
        return True
    now = datetime.datetime.now(datetime.UTC)
    return any((each.not_valid_after_utc - now).days < LEAF_DAYS / 3 for each in own.values())


def ensure(config: Config, anew: bool = False) -> None:
    """Create or replace missing and outdated certificates, keys and kubeconfigs. With `anew`, a master replaces its
    valid certificates too."""
    folder = config.paths.pki
    make_directory(folder, 0o700)
    rotation = keyring.apply_local_state(folder, config.master)
    if not config.master:
        credentials.check_node_files(config)
        if rotation is not None:
            keyring.attach_chain(folder / "kubelet.crt", rotation)
        kubeconfig.write_all(config)
        return
    is_new = not exists(folder / "ca.crt")
    authority, authority_key = ensure_authority(folder)
    ensure_token_key(folder)
    for name in ("member.crt", "member.key"):  # In data of 0.2, these opened the Raft port. Nothing renews them.
        (folder / name).unlink(missing_ok=True)
    if not host_identity(config):  # The first master has no identity yet, and neither has a restored or renamed master.
        write_private(folder / JOINED_FILE, f"{config.node_name}:{0 if is_new else int(time.time())}".encode())
    for spec in master_certificate_specs(config):
        ensure_certificate(folder, spec, authority, authority_key, anew)
    for name in CHAINED_CERTIFICATES if rotation else ():
        keyring.attach_chain(folder / f"{name}.crt", rotation)
    raft_authority, raft_key = RAFT.ensure(
        folder, authority, authority_key, rotation.raft_authorities if rotation else ()
    )
    ensure_certificate(folder, member_certificate_spec(config, raft_ca.CERTIFICATE), raft_authority, raft_key, anew)
    ensure_front_proxy(folder, authority, authority_key, anew, rotation.front_proxy_authorities if rotation else ())
    kubeconfig.write_all(config)


def ensure_authority(folder: Path) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    certificate, key = folder / "ca.crt", folder / "ca.key"
    if exists(certificate) or exists(key):
        found, found_key = credentials.signing_authority(folder)
        credentials.check_dates(certificate, found, RENEW)
        return found, found_key
    require_new_cluster(folder, certificate)
    new_key = make_key()
    now = datetime.datetime.now(datetime.UTC)
    signed = self_signed("kubernetes", new_key, now - CLOCK_SKEW, now + datetime.timedelta(days=AUTHORITY_DAYS))
    write_private(key, pem_of_key(new_key))
    write_private(certificate, pem_of(signed).encode())
    return signed, new_key


def keep_replaced_admin(folder: Path) -> None:
    """Keep the present admin.crt, so that `knarr status` can say when copies of admin.conf expire.

    If an older admin.crt is already kept, it is not replaced until it has expired.
    """
    with suppress(Refusal):
        if read_certificate(folder / REPLACED_ADMIN_FILE).not_valid_after_utc > datetime.datetime.now(datetime.UTC):
            return
    with suppress(FileNotFoundError):
        write_private(folder / REPLACED_ADMIN_FILE, (folder / "admin.crt").read_bytes())


def ensure_front_proxy(
    folder: Path,
    authority: x509.Certificate,
    authority_key: ec.EllipticCurvePrivateKey,
    anew: bool = False,
    also_trusted: Sequence[str] = (),
) -> None:
    """Issue the client certificate with which a master passes the user's identity to aggregated API servers.

    This certificate has its own CA. Otherwise any holder of a client certificate could impersonate every user.
    """
    issuer, key = FRONT_PROXY.ensure(folder, authority, authority_key, also_trusted)
    ensure_certificate(folder, CertificateSpec("front-proxy-client", "front-proxy-client"), issuer, key, anew)


def require_new_cluster(folder: Path, missing: Path) -> None:
    """Raises Refusal if this host already had a cluster, because a new key would invalidate all credentials."""
    if any(exists(folder.parent / name) for name in CLUSTER_MARKERS):
        raise Refusal(f"{missing} is missing", repair_hint(missing))


def ensure_token_key(folder: Path) -> None:
    """Create the key pair for ServiceAccount tokens, if it is missing."""
    private, public = folder / "sa.key", folder / "sa.pub"
    if exists(private):
        key = read_key(private)
    else:
        require_new_cluster(folder, private)
        key = make_key()
        write_private(private, pem_of_key(key))
    text = pem_of_public_key(key).encode()
    if not exists(public) or text not in public.read_bytes():
        write_private(public, text)


def ensure_certificate(
    folder: Path,
    spec: CertificateSpec,
    authority: x509.Certificate,
    authority_key: ec.EllipticCurvePrivateKey,
    anew: bool = False,
) -> None:
    certificate, key = folder / f"{spec.file}.crt", folder / f"{spec.file}.key"
    if exists(certificate) and exists(key) and not anew:
        with suppress(Refusal):  # A damaged certificate is replaced like a missing one.
            if is_certificate_current(read_certificate(certificate), read_key(key), spec, authority):
                return
    if spec.file == "admin":
        keep_replaced_admin(folder)
    new_key = make_key()
    signed = sign(spec, new_key.public_key(), authority, authority_key)
    # Write the admin key as SEC 1: users give admin.conf to their own clients, and the Java client fabric8 assumes that
    # every PKCS #8 key is RSA.
    write_private(key, pem_of_key(new_key, sec1=spec.file == "admin"))
    write_private(certificate, pem_of(signed).encode())


def is_certificate_current(
    certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey, spec: CertificateSpec, authority: x509.Certificate
) -> bool:
    """Whether a certificate matches `spec`, its key and the CA, and has more than a third of its lifetime left."""
    now = datetime.datetime.now(datetime.UTC)
    if certificate.public_key() != key.public_key():
        return False
    if certificate.not_valid_before_utc > now:  # the certificate was created while the clock was wrong
        return False
    if certificate.not_valid_after_utc - now < datetime.timedelta(days=LEAF_DAYS) / 3:
        return False
    if not is_issued_by(certificate, authority) or host_of(certificate) != spec.host:
        return False
    if [a.value for a in certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)] != [spec.common_name]:
        return False
    return not spec.names or has_names(certificate, spec.names)


def has_names(certificate: x509.Certificate, names: tuple[str, ...]) -> bool:
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return False
    return set(general_names(names)) <= set(extension.value)
