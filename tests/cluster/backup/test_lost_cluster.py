"""Goal: a snapshot, the backups of volumes and the owner's copy of their password are enough for a new host. Method: a
hollow master is removed with its manifests and admission files, and restored under another name at its address."""

import json
import shutil
from pathlib import Path

from tests.cluster.hosts.test_recovery import Host
from tests.support.clusters import KNARR, Done, cluster, eventually, run
from tests.support.local_volumes import contents, directory_of, fill, start, stateful_set

ADDRESS, CLAIM = "127.0.47.1", "shop/data-db-0"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
MANIFEST = "{apiVersion: v1, kind: ConfigMap, metadata: {name: from-a-file, namespace: default}}"
POLICY = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: names.static.k8s.io}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
  validations: [{expression: "object.metadata.name != 'banned'", message: that name is banned}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: names.static.k8s.io}
spec: {policyName: names.static.k8s.io, validationActions: [Deny]}
"""


def write_configuration(etc: Path) -> list[str]:
    """Returns the flags that name it."""
    for name, text in (("manifests", MANIFEST), ("policies", POLICY)):
        (etc / name).mkdir(0o755, parents=True)
        (etc / name / "a.yaml").write_text(text)
    version, name = {"apiVersion": "apiserver.config.k8s.io/v1"}, "ValidatingAdmissionPolicy"
    plugin = version | {"kind": f"{name}Configuration", "staticManifestsDir": f"{etc}/policies"}
    admission = version | {"kind": "AdmissionConfiguration", "plugins": [{"name": name, "configuration": plugin}]}
    (etc / "admission.yaml").write_text(json.dumps(admission))
    return [f"--manifests-dir={etc}/manifests", f"--admission-control-config-file={etc}/admission.yaml"]


def enter_password(data_dir: Path, copy: str) -> Done:
    return run(KNARR, "volume", "password", "--saved", "--data-dir", data_dir, stdin=copy)


def test_a_new_host_gets_the_manifests_the_policies_and_the_volumes(tmp_path: Path) -> None:
    etc, snapshot, backups = tmp_path / "etc", tmp_path / "snapshot", tmp_path / "backups"
    with cluster(tmp_path, ADDRESS, "hollow", *write_configuration(etc), f"--volume-backup-dir={backups}") as made:
        old = Host(made.data_dir, made.address, made.port, made.runtime)
        start(old, "shop", stateful_set("db"))
        (directory := directory_of(old, CLAIM)).mkdir(parents=True)  # Hollow pods create none.
        fill(directory)
        before = contents(directory)
        old.do("volume", "backup", CLAIM)
        old.do("snapshot", "save", snapshot)  # It lacks the password.
        said = eventually(lambda: old.do("status"))
        assert f"is lost, so are {CLAIM} and all its backups" in said and "volume password --saved" in said

        copy = old.do("volume", "password")
        assert enter_password(old.data_dir, copy).code == 0
        assert run("grep", "-rlF", "-e", copy.strip(), backups).out == ""
        assert "volume password --saved" not in old.do("status")
        old.do("volume", "backup", CLAIM)
    shutil.rmtree(etc)

    new = Host(tmp_path / "new", ADDRESS, old.port, "hollow", node="node-2")
    restore = ("snapshot", "restore", snapshot, f"--volume-backup-dir={backups}", "--runtime=hollow")
    restore += (f"--node-name={new.node}", f"--node-ip={ADDRESS}", f"--port={new.port}")
    assert "add --take-over" in new.refuses(*restore) and not etc.exists()
    assert new.knarr(*restore, "--take-over", "--as-copy").code == 2
    try:
        new.do(*restore, "--take-over")
        new.do("up", "--detach")
        assert "that name is banned" in new.http("POST", CONFIG_MAPS, {"metadata": {"name": "banned"}})[1]["message"]
        assert (etc / "manifests" / "a.yaml").read_text() == MANIFEST
        (etc / "manifests" / "a.yaml").write_text(MANIFEST.replace("from-a-file", "edited"))
        eventually(lambda: new.has("edited"))

        restore_volume = ("volume", "restore", CLAIM, "--from=backup", "--as=copy", f"--node={new.node}")
        assert "volume password --saved" in new.refuses(*restore_volume)
        assert "check your copy" in enter_password(new.data_dir, "another").err
        assert enter_password(new.data_dir, copy).code == 0
        new.do(*restore_volume)
        assert contents(directory_of(new, "shop/copy")) == before
    finally:
        new.knarr("down", "--purge", "--yes")
