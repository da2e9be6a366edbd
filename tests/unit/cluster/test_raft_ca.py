"""Goal: all masters derive the same Raft CA. Method: data directories prepared as at a start."""

import json
import shutil
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from knarr.apiserver.routes.join import KEYS
from knarr.cluster.config import Config
from knarr.cluster.pki import host_certificates, raft_ca
from knarr.cluster.pki.authorities import RAFT, derived_key
from knarr.cluster.pki.prepare import STAMP, credential_digests, prepare

from tests.support.clusters import free_port


def new_master(directory: Path) -> Config:
    port = free_port("127.0.0.1") - 1  # the Raft port is one above the API's
    return Config(data_dir=str(directory), node_name=directory.name, node_ip="127.0.0.1", port=port)


@pytest.fixture
def founder(tmp_path: Path) -> Config:
    config = new_master(tmp_path / "founder")
    prepare(config)
    return config


def joined(founder: Config, name: str) -> Config:
    """A master that has the cluster's keys."""
    config = new_master(founder.paths.data_dir.with_name(name))
    config.paths.pki.mkdir(parents=True)
    for file in KEYS:
        shutil.copy(founder.paths.pki / file, config.paths.pki)
    prepare(config)
    return config


def test_the_derivation_of_the_key_never_changes() -> None:
    derived = derived_key(ec.derive_private_key(1234567890, ec.SECP256R1()), RAFT.label)
    expected = 0xA419F47416F801A74AC8077360AAB1EBF4CF41358BFCDCA31B598837BDE83EB8
    assert derived.private_numbers().private_value == expected


def test_masters_of_one_cluster_have_the_same_raft_ca(founder: Config, tmp_path: Path) -> None:
    stranger = new_master(tmp_path / "stranger")
    prepare(stranger)
    authority = host_certificates.read_certificate(founder.paths.pki / "raft-ca.crt")
    host_certificates.read_certificate(joined(founder, "second").paths.pki / "raft.crt").verify_directly_issued_by(
        authority
    )
    for other in (founder.paths.pki / "ca.crt", stranger.paths.pki / "raft-ca.crt"):
        assert host_certificates.read_certificate(other).public_key() != authority.public_key()
    assert not (founder.paths.pki / "raft-ca.key").exists()


def test_masters_of_one_cluster_have_the_same_front_proxy_ca(founder: Config) -> None:
    authority = host_certificates.read_certificate(founder.paths.pki / "front-proxy-ca.crt")
    second = joined(founder, "second").paths.pki
    host_certificates.read_certificate(second / "front-proxy-client.crt").verify_directly_issued_by(authority)
    for other in ("ca.crt", "raft-ca.crt"):
        assert host_certificates.read_certificate(second / other).public_key() != authority.public_key()


def test_the_check_of_an_older_release_does_not_count(founder: Config) -> None:
    for path in founder.paths.pki.glob("raft*"):
        path.unlink()
    stamp = json.loads((founder.paths.pki / STAMP).read_text())
    older = {"for": stamp["for"], "at": stamp["at"], "files": credential_digests(founder)}
    (founder.paths.pki / STAMP).write_text(json.dumps(older))
    prepare(founder)
    assert all(Path(file).exists() for file in raft_ca.tls_files(founder))


@pytest.mark.parametrize("content", [None, "damaged", "the cluster's CA"])
def test_a_wrong_raft_ca_certificate_is_replaced(founder: Config, content: str | None) -> None:
    path = founder.paths.pki / "raft-ca.crt"
    path.unlink()
    if content:
        path.write_text(content if content == "damaged" else (founder.paths.pki / "ca.crt").read_text())
    prepare(founder)
    host_certificates.read_certificate(founder.paths.pki / "raft.crt").verify_directly_issued_by(
        host_certificates.read_certificate(path)
    )
