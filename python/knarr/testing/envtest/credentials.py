"""Builds the directory of certificates and keys for `ApiServer` from the files named in kube-apiserver's flags."""

from pathlib import Path
from typing import Final

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives import serialization
lazy from cryptography.hazmat.primitives.asymmetric import ec

from knarr.cluster.refusal import Refusal
from knarr.kits.crypto.pem import pem_blocks
from knarr.kits.system.bounded_read import read_file
from knarr.testing.envtest.flags import Flags, unsupported
lazy from knarr.cluster.assembly import create_certificates
lazy from knarr.kits.crypto.certificates import PEM, pem_of_key

_SIGNING_FLAG: Final = "service-account-signing-key-file"
_VERIFYING_FLAG: Final = "service-account-key-file"
# When Go writes a P-256 key in PKCS #8, the key always begins like this. Checking the prefix avoids importing a parser,
# which would slow each start by a fifth.
_P256_PREFIX: Final = b"KEY-----\nMIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEH"


class Credentials:
    """The certificates and keys that the flags name. The constructor and `install` raise Refusal."""

    def __init__(self, flags: Flags) -> None:
        self.cert_dir = directory = Path(flags.text("cert-dir"))
        self._files: dict[str, bytes] = {}
        self.serving: list[Path] = []
        for end, flag in (("crt", "tls-cert-file"), ("key", "tls-private-key-file")):
            given = flags.text(flag)
            self.serving.append(Path(given or directory / f"apiserver.{end}"))
            self._files[f"kubelet-client.{end}"] = _read_pem(flag if given else "cert-dir", self.serving[-1])
        self._client_ca = _read_pem("client-ca-file", path) if (path := flags.text("client-ca-file")) else b""
        proxy = {"crt": "proxy-client-cert-file", "key": "proxy-client-key-file"}
        for end, flag in proxy.items() if flags.unread.keys() & proxy.values() else ():
            self._files[f"front-proxy-client.{end}"] = _read_pem(flag, flags.required(flag))
        self._read_token_keys(flags, directory)

    def _read_token_keys(self, flags: Flags, directory: Path) -> None:
        """Read the keys that sign and verify ServiceAccount tokens.

        Older releases of envtest generate an RSA key, with which knarr cannot sign. Only the server uses that key, so
        knarr substitutes its own key. A key that the suite supplies is never replaced.
        """
        if path := flags.text(_SIGNING_FLAG):
            if _P256_PREFIX in (pem := _read_pem(_SIGNING_FLAG, path)):
                self._files["sa.key"] = pem
            elif Path(path) != directory / "sa-signer.key":
                self._files["sa.key"] = _convert_key(_SIGNING_FLAG, pem)
        self._files["sa.pub"] = b"".join(
            _convert_key(_VERIFYING_FLAG, block.encode())
            for path in flags.items(_VERIFYING_FLAG)
            if Path(path) != directory / "sa-signer.crt"
            for block in pem_blocks(_read_pem(_VERIFYING_FLAG, path).decode(errors="replace"))
        )

    def install(self, directory: Path, *, for_controllers: bool) -> None:
        """Write DIRECTORY/pki. envtest does not share its CAs' keys, so controllers need a second CA."""
        pki, own_ca = directory / "pki", b""
        pki.mkdir(mode=0o700, parents=True)
        if for_controllers or not self._client_ca or "sa.key" not in self._files:
            create_certificates(directory)
            own_ca = (pki / "ca.crt").read_bytes()
        for name, content in (self._files | {"ca.crt": own_ca + self._client_ca}).items():
            (pki / name).write_bytes(content)


def _read_pem(flag: str, path: str | Path) -> bytes:
    try:
        content = read_file(path)
    except OSError as error:
        raise Refusal(f"--{flag}: cannot read {path}: {error.strerror}") from None
    if b"-----END " not in content:
        raise Refusal(f"--{flag}: {path} is not a PEM file")
    return content


def _convert_key(flag: str, pem: bytes) -> bytes:
    """Return a signing key as PKCS #8, and any other key or certificate as a public key."""
    private: object = None
    public: object
    try:
        if flag == _SIGNING_FLAG or b"PRIVATE KEY" in pem:
            private = key = serialization.load_pem_private_key(pem, None)
            public = key.public_key()
        elif b"CERTIFICATE" in pem:
            public = x509.load_pem_x509_certificate(pem).public_key()
        else:
            public = serialization.load_pem_public_key(pem)
    except ValueError, TypeError:
        raise Refusal(f"--{flag} does not name a usable key") from None
    if not isinstance(public, ec.EllipticCurvePublicKey) or not isinstance(public.curve, ec.SECP256R1):
        raise unsupported(f"{flag} with this key", "it must be ECDSA P-256")
    if flag == _SIGNING_FLAG and isinstance(private, ec.EllipticCurvePrivateKey):
        return pem_of_key(private)
    return public.public_bytes(PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
