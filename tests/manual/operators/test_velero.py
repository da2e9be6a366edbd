"""Goal: Velero backs up and restores the files of a claim on knarr. After an undo, its backups still restore the files,
and no finished Restore runs again. Method: `velero install` with the node agent, and SeaweedFS as the bucket."""

import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.manual.operators.images import image, programs, source
from tests.manual.operators.site import ACCIDENTS, Site, new_site, wait
from tests.support.local_volumes import stateful_set
from tests.support.s3_server import BUCKET, s3_server

HOME, PLUGIN = "velero", "velero-plugin-for-aws"
OBJECTS = f"/apis/velero.io/v1/namespaces/{HOME}"
NUMBERS = itertools.count(1)


def velero(site: Site, *arguments: str) -> str:
    return site.ok(programs() / "velero", *arguments)


def load_images(site: Site) -> tuple[str, str]:
    """Returns the names of Velero's image and of its plugin's. The first is also the default of the restore helper."""
    server = f"docker.io/velero/{source('velero').resolve().name.replace('@', ':')}"
    plugin = f"operators.test/{PLUGIN}:test"
    files = {f"/{name}": programs() / name for name in ("velero", "velero-restore-helper")}
    copy = ["cp", f"/plugins/{PLUGIN}", "/target/"]
    site.load(
        image(server, files, "1002:1000", ["/velero"]),
        image(plugin, {f"/plugins/{PLUGIN}": programs() / PLUGIN}, "1002:1000", copy),
    )
    return server, plugin


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Site]:
    with (
        new_site(tmp_path_factory.mktemp("velero"), images, host_paths=True) as made,
        s3_server(tmp_path_factory.mktemp("s3"), made.gateway) as s3,
    ):
        server, plugin = load_images(made)
        velero(
            made, "install", f"--image={server}", f"--plugins={plugin}", "--provider=aws", f"--bucket={BUCKET}",
            "--prefix=velero", f"--secret-file={s3.settings['snapshot_s3_credentials']}",
            f"--backup-location-config=region=us-east-1,s3ForcePathStyle=true,s3Url={s3.plain_endpoint}",
            "--use-node-agent", "--default-volumes-to-fs-backup", "--use-volume-snapshots=false",
        )  # fmt: skip
        # Otherwise Velero would read deleted records from the bucket again, and hide those that an undo leaves out.
        patch = '{"spec": {"backupSyncPeriod": "0s"}}'
        made.host.ok("patch", "backupstoragelocation/default", "-n", HOME, "--type=merge", "-p", patch)
        yield made


def status(site: Site, path: str) -> dict[str, Any]:
    return dict(site.get(f"{OBJECTS}/{path}").get("status", {}))


def wait_for_velero(site: Site) -> None:
    site.wait_for_deployment(HOME, "velero")
    wait(lambda: site.get(f"/apis/apps/v1/namespaces/{HOME}/daemonsets/node-agent")["status"].get("numberReady"))
    wait(lambda: status(site, "backupstoragelocations/default").get("phase") == "Available")


def run_to_completion(site: Site, kind: str, name: str, *flags: str) -> None:
    velero(site, kind, "create", name, "--wait", *flags)
    found = status(site, f"{kind}s/{name}")
    assert found["phase"] == "Completed", found


@pytest.fixture
def shop(site: Site) -> Iterator[str]:
    """A namespace with a file in a claim and a ConfigMap. Its backup has the same name."""
    with site.namespace(f"shop-{next(NUMBERS)}") as name:
        site.apply(name, stateful_set("db"))
        site.host.ok("create", "configmap", "settings", "-n", name, "--from-literal=colour=red")
        wait(lambda: site.shell(name, "db-0", "echo kept | tee /data/file"))
        wait_for_velero(site)
        run_to_completion(site, "backup", name, f"--include-namespaces={name}")
        yield name


def restored_file(site: Site, namespace: str) -> str:
    wait(lambda: site.shell(namespace, "db-0", "echo running"))
    return site.shell(namespace, "db-0", "cat /data/file")


def test_a_restore_has_the_files_of_a_claim(site: Site, shop: str) -> None:
    site.delete("namespace", shop)
    run_to_completion(site, "restore", shop, f"--from-backup={shop}")
    assert restored_file(site, shop) == "kept\n"


@pytest.mark.parametrize("accident", ACCIDENTS)
def test_after_an_undo_a_backup_has_its_files_and_no_restore_runs_again(site: Site, shop: str, accident: str) -> None:
    overwrite = ("--include-resources=configmaps", "--existing-resource-policy=update")
    run_to_completion(site, "restore", shop, f"--from-backup={shop}", *overwrite)
    finished = status(site, f"restores/{shop}")
    site.host.ok("patch", "configmap/settings", "-n", shop, "-p", '{"data": {"colour": "green"}}')

    entry = []
    match accident:
        case "object":
            site.delete("-n", HOME, f"restores.velero.io/{shop}", f"backups.velero.io/{shop}")
        case "namespace":
            # The pods go first, so nothing is left to remove the finalizers of the Restores.
            site.delete("namespace", HOME, "--wait=false")
            entry = [site.last_entry()]
            wait(lambda: not site.pods(HOME) and not site.items(f"{OBJECTS}/backups"))
            site.remove_finalizers(f"{OBJECTS}/restores")
            wait(lambda: site.host.http("GET", f"/api/v1/namespaces/{HOME}")[0] == 404)
        case "operator":
            velero(site, "uninstall", "--force")
    wait(lambda: not site.items(f"{OBJECTS}/podvolumebackups?labelSelector=velero.io/backup-name={shop}"))
    site.undo(*entry)

    wait_for_velero(site)
    copy = f"{shop}-copy"
    # Velero runs one Restore at a time, so it has looked at the former one before this ends.
    run_to_completion(site, "restore", copy, f"--from-backup={shop}", f"--namespace-mappings={shop}:{copy}")
    assert restored_file(site, copy) == "kept\n"
    assert status(site, f"restores/{shop}") == finished
    assert site.get(f"/api/v1/namespaces/{shop}/configmaps/settings")["data"] == {"colour": "green"}
    site.delete("namespace", copy, "--wait=false")
