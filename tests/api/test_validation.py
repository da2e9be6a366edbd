"""Goal: knarr validates, defaults and warns as Kubernetes does. Method: the requests of mutations.py are sent to a
server, and the outcomes compared with those recorded from kube-apiserver, or with kept_differences.yaml."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import yaml
from knarr.testing.cluster import Cluster

from tests.api.mutations import KINDS, Trial, prepare, recorded
from tests.support.targets import Target

KEPT = yaml.safe_load(Path(__file__).with_name("kept_differences.yaml").read_text())


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    with (
        Cluster(controllers=()) as cluster,
        closing(Target(cluster.kubeconfig, tmp_path_factory.mktemp("a"))) as target,
    ):
        prepare(target)
        assert target.http("DELETE", "/apis/storage.k8s.io/v1/storageclasses/local-path").code == 200
        yield target


@pytest.mark.parametrize("kind", KINDS)
def test_changed_fields_have_the_outcome_that_they_have_in_kubernetes(server: Target, kind: str) -> None:
    actual, expected = Trial(server, kind).run(), recorded()[kind]
    assert actual.keys() == expected.keys(), "the examples have changed: record the responses again"
    kept = {case: lines for by_kind in KEPT.values() for case, lines in by_kind.get(kind, {}).items()}
    assert [case for case, lines in kept.items() if lines == expected.get(case, lines)] == [], "these do not differ"
    expected = expected | kept
    wrong = [
        "\n  ".join(
            [case, *(f"only knarr: {line}" for line in lines if line not in expected[case])]
            + [f"only expected: {line}" for line in expected[case] if line not in lines]
        )
        for case, lines in actual.items()
        if lines != expected[case]
    ]
    assert not wrong, "\n".join(wrong)


def test_a_table_marks_only_the_default_storage_class_that_applies(server: Target) -> None:
    path = "/apis/storage.k8s.io/v1/storageclasses"
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    for name in ("b", "a"):
        server.post(path, {"metadata": {"name": name, "annotations": default}, "provisioner": "example.com/disk"})
    table = server.http("GET", path, headers={"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}).json()
    deleted = [server.http("DELETE", f"{path}/{name}").json() for name in ("a", "b")]
    assert [row["cells"][0] for row in table["rows"]] == ["a (default)", "b", "growing"]
    assert table["rows"][0]["object"]["metadata"]["name"] == "a"
    assert [each["kind"] for each in deleted] == ["StorageClass"] * 2
