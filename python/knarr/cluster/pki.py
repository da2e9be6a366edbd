"""The cluster's certificates: a CA, which is created at the first start, and the certificates that it signs.

A master has the CA's key and signs its own certificates. A node does not have the key. Here it only checks the
certificates that it got when it joined; it asks a master to renew them (join.py).

The certificates for the Raft port (raft_ca.py) and for aggregated API servers have CAs of their own. Each master
derives their keys from the key of the cluster's CA, so they are never stored or sent.

Keys are ECDSA P-256, and files with keys have mode 0600. A certificate is replaced if it is missing, lacks a
required name, was signed by another CA, or has only a third of its lifetime left. The CA and the key that signs
ServiceAccount tokens are never replaced, because everything that was issued depends on them. The subjects are those
of Kubernetes' "PKI certificates and requirements".
"""

from __future__ import annotations

import datetime
from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.x509.oid import NameOID

from knarr.cluster import kubeconfig, raft_ca
from knarr.cluster.config import Config, write_private
from knarr.cluster.refusal import Refusal
from knarr.kits.certificates import CLOCK_SKEW, LEAF_DAYS, Leaf, general_names, make_key, pem_of_key, sign
from knarr.kits.paths import make_directory

AUTHORITY_DAYS = 3650
# Masters of all versions must arrive at the same derived CAs, so their names and labels never change.
RAFT_AUTHORITY_NAME = "knarr-raft"
RAFT_KEY_LABEL = b"knarr raft ca 1"
FRONT_PROXY_AUTHORITY = "front-proxy-ca"
FRONT_PROXY_KEY_LABEL = b"knarr front proxy ca 1"
P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
PUT_BACK = "restore it, or delete the cluster with `knarr down --purge` and start again"


def leaves(config: Config) -> list[Leaf]:
    """The certificates of a master that the cluster's CA signs."""
    serving = (
        "localhost",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",  # the issuer of tokens, whatever the domain
        f"kubernetes.default.svc.{config.cluster_domain}",
        config.node_name,
        config.node_ip,
        "127.0.0.1",
        config.service_address(1),
        *config.tls_san,
        *([config.control_plane_endpoint.rpartition(":")[0]] if config.control_plane_endpoint else []),
    )
    return [
        Leaf("apiserver", "kube-apiserver", names=tuple(dict.fromkeys(serving))),
        *([member_leaf(config, raft_ca.LEGACY_CERTIFICATE)] if raft_ca.is_migrating(config) else []),
        Leaf("kubelet-client", "kube-apiserver-kubelet-client", "system:masters"),
        Leaf("admin", "kubernetes-admin", "system:masters"),
        Leaf("controllers", "system:kube-controller-manager"),
        Leaf("proxy", "system:kube-proxy"),
        Leaf("agent", f"system:node:{config.node_name}", "system:nodes"),
        Leaf("kubelet", f"system:node:{config.node_name}", "system:nodes", (config.node_name, config.node_ip)),
    ]


def member_leaf(config: Config, file: str) -> Leaf:
    """A master's certificate for the Raft port."""
    return Leaf(file, f"knarr:member:{config.node_name}", "knarr:masters", (config.node_ip,), both=True)


def ensure(config: Config, anew: bool = False) -> None:
    """Create or replace missing and outdated certificates, keys and kubeconfigs. Idempotent, unless the renewal of a
    master's certificates is requested."""
    folder = config.paths.pki
    make_directory(folder, 0o700)
    if not config.master:
        kubeconfig.write_all(config)
        return
    is_new = not (folder / "ca.crt").exists()
    authority, authority_key = ensure_authority(folder)
    ensure_token_key(folder)
    if is_new and not config.store:
        raft_ca.require(config)
    if not raft_ca.is_migrating(config):
        raft_ca.remove_legacy_certificate(config)
    for leaf in leaves(config):
        ensure_leaf(folder, leaf, authority, authority_key, anew)
    raft_authority, raft_key = ensure_raft_authority(folder, authority, authority_key)
    ensure_leaf(folder, member_leaf(config, raft_ca.CERTIFICATE), raft_authority, raft_key, anew)
    ensure_front_proxy(folder, authority, authority_key, anew)
    kubeconfig.write_all(config)


def ensure_authority(folder: Path) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    certificate, key = folder / "ca.crt", folder / "ca.key"
    if certificate.exists() and key.exists():
        found, found_key = read_certificate(certificate), read_key(key)
        if found.public_key() != found_key.public_key():
            raise Refusal(f"{key} is not the key of {certificate}", PUT_BACK)
        now = datetime.datetime.now(datetime.UTC)
        if found.not_valid_before_utc > now:
            raise Refusal(
                f"{certificate} is not valid before {found.not_valid_before_utc:%Y-%m-%d %H:%M}, but this machine's"
                f" clock says {now:%Y-%m-%d %H:%M}",
                "set the clock; if it was wrong when the cluster was created, run `knarr down --purge` and start again",
            )
        if found.not_valid_after_utc <= now:
            raise Refusal(f"{certificate} expired on {found.not_valid_after_utc:%Y-%m-%d}", PUT_BACK)
        return found, found_key
    if certificate.exists() or key.exists():
        missing = key if certificate.exists() else certificate
        raise Refusal(f"{missing} is missing, but the matching file exists", PUT_BACK)
    refuse_beginning_anew(folder, certificate)
    made_key = make_key()
    now = datetime.datetime.now(datetime.UTC)
    made = self_signed("kubernetes", made_key, now - CLOCK_SKEW, now + datetime.timedelta(days=AUTHORITY_DAYS))
    write_private(key, pem_of_key(made_key))
    write_private(certificate, made.public_bytes(serialization.Encoding.PEM))
    return made, made_key


def ensure_raft_authority(
    folder: Path, authority: x509.Certificate, authority_key: ec.EllipticCurvePrivateKey
) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    """The Raft CA that belongs to this cluster CA."""
    key = derived_key(authority_key, RAFT_KEY_LABEL)
    return ensure_derived_authority(folder / f"{raft_ca.AUTHORITY}.crt", RAFT_AUTHORITY_NAME, key, authority), key


def ensure_front_proxy(
    folder: Path, authority: x509.Certificate, authority_key: ec.EllipticCurvePrivateKey, anew: bool = False
) -> None:
    """The certificate with which a master tells aggregated API servers who the user is. The cluster's CA must not sign
    it: whoever may get a client certificate could then claim to be anybody."""
    key = derived_key(authority_key, FRONT_PROXY_KEY_LABEL)
    issuer = ensure_derived_authority(folder / f"{FRONT_PROXY_AUTHORITY}.crt", FRONT_PROXY_AUTHORITY, key, authority)
    ensure_leaf(folder, Leaf("front-proxy-client", "front-proxy-client"), issuer, key, anew)


def ensure_derived_authority(
    path: Path, name: str, key: ec.EllipticCurvePrivateKey, authority: x509.Certificate
) -> x509.Certificate:
    """A CA that lasts as long as the cluster's. Each master signs its own copy of the certificate; the copies have the
    same name and key, and so trust the same certificates."""
    with suppress(FileNotFoundError, Refusal):  # a missing or damaged one is created again
        found = read_certificate(path)
        if found.public_key() == key.public_key() and found.not_valid_after_utc == authority.not_valid_after_utc:
            return found
    made = self_signed(name, key, authority.not_valid_before_utc, authority.not_valid_after_utc)
    write_private(path, made.public_bytes(serialization.Encoding.PEM))
    return made


def derived_key(authority_key: ec.EllipticCurvePrivateKey, label: bytes) -> ec.EllipticCurvePrivateKey:
    """HKDF-SHA256 of the cluster CA's private key. The output is 128 bits longer than the key, so that the remainder is
    unbiased."""
    secret = authority_key.private_numbers().private_value.to_bytes((authority_key.key_size + 7) // 8)
    derived = HKDF(hashes.SHA256(), length=48, salt=None, info=label).derive(secret)
    return ec.derive_private_key(int.from_bytes(derived) % (P256_ORDER - 1) + 1, ec.SECP256R1())


def self_signed(
    common_name: str, key: ec.EllipticCurvePrivateKey, not_before: datetime.datetime, not_after: datetime.datetime
) -> x509.Certificate:
    """The certificate of a CA."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=True,
        crl_sign=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_after)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )


def refuse_beginning_anew(folder: Path, missing: Path) -> None:
    """If there is already data, a new CA would invalidate everything that was issued. Raises Refusal."""
    if (folder.parent / "store").exists():
        raise Refusal(f"{missing} is missing", PUT_BACK)


def ensure_token_key(folder: Path) -> None:
    """The key pair that signs and verifies ServiceAccount tokens."""
    private, public = folder / "sa.key", folder / "sa.pub"
    if private.exists():
        key = read_key(private)
    else:
        refuse_beginning_anew(folder, private)
        key = make_key()
        write_private(private, pem_of_key(key))
    text = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    if not public.exists() or public.read_bytes() != text:
        write_private(public, text)


def ensure_leaf(
    folder: Path,
    leaf: Leaf,
    authority: x509.Certificate,
    authority_key: ec.EllipticCurvePrivateKey,
    anew: bool = False,
) -> None:
    certificate, key = folder / f"{leaf.file}.crt", folder / f"{leaf.file}.key"
    if certificate.exists() and key.exists() and not anew:
        try:
            if fits(read_certificate(certificate), read_key(key), leaf, authority):
                return
        except Refusal:
            pass  # a damaged certificate is treated like a missing one, because nothing depends on it
    made_key = make_key()
    made = sign(leaf, made_key.public_key(), authority, authority_key)
    # Users give admin.conf to their own clients, and the Java client fabric8 takes every PKCS #8 key for RSA.
    write_private(key, pem_of_key(made_key, sec1=leaf.file == "admin"))
    write_private(certificate, made.public_bytes(serialization.Encoding.PEM))


def fits(
    certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey, leaf: Leaf, authority: x509.Certificate
) -> bool:
    """Whether a certificate still matches `leaf`, this key and this CA, and has more than a third of its lifetime
    left."""
    now = datetime.datetime.now(datetime.UTC)
    if certificate.public_key() != key.public_key():
        return False
    if certificate.not_valid_before_utc > now:  # it was created while the clock was wrong
        return False
    if certificate.not_valid_after_utc - now < datetime.timedelta(days=LEAF_DAYS) / 3:
        return False
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature):
        return False
    if [a.value for a in certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)] != [leaf.common_name]:
        return False
    return not leaf.names or has_names(certificate, leaf.names)


def has_names(certificate: x509.Certificate, names: tuple[str, ...]) -> bool:
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return False
    return set(general_names(names)) <= set(extension.value)


def read_certificate(path: Path) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificate(path.read_bytes())
    except ValueError:
        raise Refusal(f"{path} is damaged: it contains no certificate", PUT_BACK) from None


def read_key(path: Path) -> ec.EllipticCurvePrivateKey:
    try:
        key = serialization.load_pem_private_key(path.read_bytes(), None)
    except ValueError:
        key = None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise Refusal(f"{path} is damaged: it contains no ECDSA key", PUT_BACK)
    return key
