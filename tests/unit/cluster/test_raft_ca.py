"""Goal: all masters derive the same Raft CA, and trust the cluster's CA on the Raft port only until they have migrated.
Method: data directories prepared as at a start, and stores on loopback. `sh tests/manual.sh upgrade` uses a real old
build."""

import dataclasses
import json
import shutil
import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from knarr import _core
from knarr.apiserver.routes.join import KEYS, RAFT_CA_LEVEL
from knarr.cluster.config import Config
from knarr.cluster.pki import host_certificates, raft_ca, renewal
from knarr.cluster.pki.authorities import RAFT, derived_key
from knarr.cluster.pki.prepare import STAMP, credential_digests, prepare
from knarr.cluster.roles.server import member_options
from knarr.raft import Member

from tests.support import raft_port
from tests.support.clusters import eventually, free_port


def new_master(directory: Path) -> Config:
    port = free_port("127.0.0.1") - 1  # the Raft port is one above the API's
    return Config(data_dir=str(directory), node_name=directory.name, node_ip="127.0.0.1", port=port)


@pytest.fixture
def founder(tmp_path: Path) -> Config:
    config = new_master(tmp_path / "founder")
    prepare(config)
    return config


def upgraded(founder: Config, name: str) -> Config:
    """A master that has the cluster's keys, but does not know yet whether all others have the Raft CA."""
    config = new_master(founder.paths.data_dir.with_name(name))
    config.paths.pki.mkdir(parents=True)
    for file in KEYS:
        shutil.copy(founder.paths.pki / file, config.paths.pki)
    prepare(config)
    return config


def legacy_files(config: Config) -> list[str]:
    return sorted(path.name for path in config.paths.pki.glob("member.*"))


@pytest.fixture
def open_store() -> Iterator[Callable[..., _core.Store]]:
    stores = []

    def opened(config: Config, level: int | None = None, **changes: object) -> _core.Store:
        stores.append(_core.Store.open(config.paths.store, False, member_options(config) | changes, level))
        return stores[-1]

    yield opened
    for store in stores:
        store.close()


def test_the_derivation_of_the_key_never_changes() -> None:
    derived = derived_key(ec.derive_private_key(1234567890, ec.SECP256R1()), RAFT.label)
    expected = 0xA419F47416F801A74AC8077360AAB1EBF4CF41358BFCDCA31B598837BDE83EB8
    assert derived.private_numbers().private_value == expected


def test_masters_of_one_cluster_have_the_same_raft_ca(founder: Config, tmp_path: Path) -> None:
    stranger = new_master(tmp_path / "stranger")
    prepare(stranger)
    authority = host_certificates.read_certificate(founder.paths.pki / "raft-ca.crt")
    host_certificates.read_certificate(upgraded(founder, "second").paths.pki / "raft.crt").verify_directly_issued_by(
        authority
    )
    for other in (founder.paths.pki / "ca.crt", stranger.paths.pki / "raft-ca.crt"):
        assert host_certificates.read_certificate(other).public_key() != authority.public_key()
    assert not (founder.paths.pki / "raft-ca.key").exists()


def test_masters_of_one_cluster_have_the_same_front_proxy_ca(founder: Config) -> None:
    authority = host_certificates.read_certificate(founder.paths.pki / "front-proxy-ca.crt")
    second = upgraded(founder, "second").paths.pki
    host_certificates.read_certificate(second / "front-proxy-client.crt").verify_directly_issued_by(authority)
    for other in ("ca.crt", "raft-ca.crt"):
        assert host_certificates.read_certificate(second / other).public_key() != authority.public_key()


def test_a_new_cluster_has_no_legacy_certificate(founder: Config) -> None:
    assert legacy_files(founder) == [] and member_options(founder)["legacy_tls"] is None


def test_a_master_on_etcd_has_no_legacy_certificate(founder: Config) -> None:
    config = upgraded(founder, "second")
    host_certificates.ensure(dataclasses.replace(config, store="etcd://127.0.0.1:2379"))
    assert legacy_files(config) == []


def test_the_check_of_an_older_release_does_not_count(founder: Config) -> None:
    for path in founder.paths.pki.glob("raft*"):
        path.unlink()
    stamp = json.loads((founder.paths.pki / STAMP).read_text())
    older = {"for": stamp["for"], "at": stamp["at"], "files": credential_digests(founder)}
    (founder.paths.pki / STAMP).write_text(json.dumps(older))
    prepare(founder)
    assert all(Path(file).exists() for file in (*raft_ca.tls_files(founder), *raft_ca.legacy_files(founder)))


def test_the_legacy_certificate_is_renewed_until_the_migration_ends(founder: Config) -> None:
    config = upgraded(founder, "second")
    assert {"member", "raft", "raft-ca"} & set(renewal.renew(config, due=False)) == {"member", "raft"}
    raft_ca.require_raft_ca(config)
    assert {"member", "raft", "raft-ca"} & set(renewal.renew(config, due=False)) == {"raft"}
    assert {"member", "raft", "raft-ca"} & {each.name for each in renewal.list_certificates(config)} == {
        "raft",
        "raft-ca",
    }


def test_a_start_finishes_an_interrupted_migration(founder: Config) -> None:
    config = upgraded(founder, "second")
    assert legacy_files(config) == ["member.crt", "member.key"]
    (config.paths.pki / raft_ca.REQUIRED).touch()
    prepare(config)
    assert legacy_files(config) == []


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


def test_the_port_accepts_the_cluster_ca_only_until_the_migration_ends(founder: Config, open_store) -> None:
    config, peer = upgraded(founder, "second"), upgraded(founder, "peer").paths.pki
    store, address = open_store(config), config.member_address

    def accepted() -> set[str]:
        return {name for name in ("raft", "member", "admin") if raft_port.accepts(address, peer / f"{name}.crt")}

    assert accepted() == {"raft", "member"}
    with raft_port.connect(address, peer / "member.crt", None) as established:
        established.sendall(raft_port.hello(int(store.members()[0], 16), 99, store.standing()["member"]))
        established.settimeout(0.5)
        with pytest.raises(TimeoutError):
            established.recv(1)
        raft_ca.require_raft_ca(config)
        established.settimeout(raft_port.TIMEOUT_SECONDS)
        assert raft_port.next_frame(established) is None
    assert accepted() == {"raft"}


def greeted(listener: socket.socket, certificate: Path) -> bool:
    """Whether a master says Hello to a server with this certificate. It tries each of its own at most once in a row."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    for _ in range(4):
        try:
            with context.wrap_socket(listener.accept()[0], server_side=True) as connection:
                if raft_port.next_frame(connection) == raft_port.HELLO:
                    return True
        except ssl.SSLError, ConnectionError:
            continue
    return False


def test_a_master_calls_a_peer_of_the_cluster_ca_only_until_the_migration_ends(founder: Config, open_store) -> None:
    config, peer = upgraded(founder, "second"), upgraded(founder, "peer").paths.pki
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(raft_port.TIMEOUT_SECONDS)
        open_store(config).add_member("peer", f"127.0.0.1:{listener.getsockname()[1]}")
        eventually(lambda: greeted(listener, peer / "member.crt"))
        raft_ca.require_raft_ca(config)
        eventually(lambda: greeted(listener, peer / "raft.crt"))  # by now no older attempt is under way
        assert not greeted(listener, peer / "member.crt")


def test_the_level_can_rise_when_the_last_member_has_the_raft_ca(founder: Config, tmp_path: Path, open_store) -> None:
    """The older member's current certificate is of another cluster, so only its legacy certificate can work."""
    first, second, stranger = upgraded(founder, "first"), upgraded(founder, "second"), new_master(tmp_path / "stranger")
    prepare(stranger)
    older = open_store(first, RAFT_CA_LEVEL - 1, tls=raft_ca.tls_files(stranger))
    newer = open_store(second, invitation=older.add_member("second", second.member_address))
    eventually(lambda: [each["voter"] for each in newer.members()[1]] == [True, True])
    Member(newer).propose({"before": b"1"})
    assert Member(older).read("before")[0] == b"1"
    assert newer.standing()["level"] == RAFT_CA_LEVEL - 1

    older.close()
    again = open_store(first)
    eventually(lambda: again.standing()["serves"] and all(each["level"] for each in again.members()[1]))
    again.finish_upgrade()
    eventually(lambda: again.standing()["level"] >= RAFT_CA_LEVEL and newer.standing()["level"] >= RAFT_CA_LEVEL)
    for config in (first, second):
        raft_ca.require_raft_ca(config)
        Member(newer).propose({config.node_name: b"2"})
        assert Member(again).read(config.node_name)[0] == b"2"
