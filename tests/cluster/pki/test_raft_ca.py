"""Goal: the Raft CA and the cluster's CA give no rights at each other's ports.
Method: a hollow cluster."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.cluster.config import load
from knarr.cluster.hosts.join_request import request_join
from knarr.cluster.pki import host_certificates
from knarr.cluster.refusal import Refusal

from tests.support import raft_port
from tests.support.clusters import KNARR, Cluster, cluster, run

ADDRESS, OTHER = "127.77.0.91", "127.77.0.92"


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster(tmp_path_factory.mktemp("raft-ca"), ADDRESS) as running:
        yield running


@pytest.fixture
def forged(master: Cluster, tmp_path: Path) -> Path:
    """A certificate of the cluster's CA with the masters' group."""
    config = load(str(master.data_dir))
    host_certificates.ensure_certificate(
        tmp_path,
        host_certificates.member_certificate_spec(config, "forged"),
        *host_certificates.ensure_authority(config.paths.pki),
    )
    return tmp_path / "forged.crt"


def test_the_raft_port_accepts_only_the_raft_ca(master: Cluster, forged: Path) -> None:
    candidates = (forged, master.data_dir / "pki/admin.crt", master.data_dir / "pki/raft.crt")
    assert [raft_port.accepts(f"{ADDRESS}:{master.port + 1}", each) for each in candidates] == [False, False, True]


def test_a_member_certificate_has_no_rights_at_the_api(master: Cluster) -> None:
    assert master.http("GET", "/api")[0] == 200
    assert master.http("GET", "/api", user="raft")[0] == 401


def test_a_master_of_an_earlier_release_cannot_join(master: Cluster) -> None:
    token = run(KNARR, "token", "create", "--master", "--data-dir", master.data_dir).out.strip()
    authority = (master.data_dir / "pki/ca.crt").read_text()
    request = {"name": "older", "address": OTHER, "member": f"{OTHER}:6444", "featureLevel": 6}
    with pytest.raises(Refusal, match=r"older than 0\.6; upgrade it to 0\.6 first"):
        request_join(f"https://{ADDRESS}:{master.port}", authority, token, request)
    members = json.loads(run(KNARR, "member", "list", "-o", "json", "--data-dir", master.data_dir).out)
    assert [each["name"] for each in members] == [master.node]
