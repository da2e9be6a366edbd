"""Goal: backups go to S3 and come back without a cluster; each failure is named, deletes nothing and shows no key.
Method: SeaweedFS on loopback, with a data directory whose saved store is a fixed file, and with a hollow master that
follows the manual."""

import dataclasses
import os
import shutil
import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from knarr import _core
from knarr.cluster.backup import backup_locations, backup_s3, backup_state, backups, snapshot_file, snapshots
from knarr.cluster.config import Config, load, resolve_config, write_private
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.backup_s3_settings import parse
from knarr.conventions.faults import host_ref
from knarr.settings.setting import flag_of
from knarr.status import backup_status
from knarr.volumes.commands import password_command
from knarr.volumes.master import password
from knarr.volumes.master.storage import BucketStorage

from tests.support import doc_examples as manual
from tests.support.clusters import KNARR, Cluster, cluster, eventually, free_port, run
from tests.support.local_volumes import contents, directory_of, fill, start, stateful_set
from tests.support.memory_api import MemoryApi
from tests.support.s3_server import ADDRESS, BUCKET, KEY_ID, SECRET, S3Server, credentials, s3_server
from tests.support.status import first_finding
from tests.unit.cluster import kills

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
pytestmark = pytest.mark.skipif(not shutil.which("micromamba"), reason="SeaweedFS is installed with micromamba")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3Server]:
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
            patch.delenv(name)
        with s3_server(tmp_path_factory.mktemp("s3")) as made:
            yield made


@pytest.fixture
def config(server: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Config:
    """Its prefix is the name of `tmp_path`."""
    store = _core.Store.open(tmp_path / "store")
    try:
        store.save(tmp_path / "file")
    finally:
        store.close()
    own = {"node_name": "a", "node_ip": "127.0.0.1", "snapshot_dir": f"s3://{BUCKET}/{tmp_path.name}/"}
    made = resolve_config(str(tmp_path / "data"), own | server.settings | kills.SHARED | {"snapshot_retention": 1})
    made.save()
    for name in snapshot_file.KEYS:
        write_private(made.paths.data_dir / name, name.encode())
    monkeypatch.setattr(snapshots, "save_store", kills.saving(tmp_path / "file"))
    return made


def key_of(backup: backup_state.Backup) -> str:
    return parse(backup.path).key


def test_retention_deletes_only_its_own_old_backups(server: S3Server, config: Config, tmp_path: Path) -> None:
    config = dataclasses.replace(config, snapshot_retention=2)
    replaced, old = (key_of(backups.create_backup(config)) for _ in range(2))
    foreign = f"{tmp_path.name}/knarr-a-20200101T000000Z.tar"
    server.store.put(replaced, b"now the administrator's")
    server.store.put(foreign, server.store.get(old).bytes())
    kept = [key_of(backups.create_backup(config)) for _ in range(3)][-2:]
    assert server.keys(tmp_path.name) == sorted([replaced, foreign, *kept])
    assert not config.paths.backups.exists() and not any(config.paths.snapshot_scratch.iterdir())


def test_the_status_says_when_the_last_backup_is_gone(server: S3Server, config: Config) -> None:
    made = backups.create_backup(config)
    assert f"{made.path} (next in" in backup_status.lines(backup_status.status(config))[0]
    assert backup_state.newest_path(config) == made.path
    server.store.delete(key_of(made))
    assert "GONE" in backup_status.lines(backup_status.status(config))[0]


@pytest.mark.parametrize(
    ("fault", "message", "hint"),
    [
        ("key", "403 Forbidden (SignatureDoesNotMatch)", "check the keys"),
        ("file", "cannot be read", "name a readable file"),
        ("bucket", "404 Not Found (NoSuchBucket)", "create the bucket"),
        ("server", "Connection refused", "check that server"),
        ("ca", "certificate is not trusted", "--snapshot-s3-ca"),
    ],
)
def test_a_failure_is_named_and_deletes_nothing(
    server: S3Server, config: Config, tmp_path: Path, fault: str, message: str, hint: str
) -> None:
    good = backups.create_backup(config)
    changes = {
        "key": {"snapshot_s3_credentials": credentials(tmp_path / "wrong", f"{SECRET}2")},
        "file": {"snapshot_s3_credentials": str(tmp_path / "missing")},
        "bucket": {"snapshot_dir": "s3://missing/prefix"},
        "server": {"snapshot_s3_endpoint": f"http://{ADDRESS}:{free_port(ADDRESS)}"},
        "ca": {"snapshot_s3_ca": None},
    }
    broken = dataclasses.replace(config, **changes[fault])
    with pytest.raises(Refusal) as raised:
        backups.create_backup(broken)
    for error in (raised.value, first_finding(backup_status.faults(backup_status.status(broken), host_ref("m")))):
        assert message in error.message and hint in error.hint and "\n" not in error.message
        assert SECRET not in error.message + error.hint
    assert server.keys(tmp_path.name) == [key_of(good)]
    [fallback] = config.paths.backups.iterdir()
    assert snapshots.status(fallback)["by"] == "a"
    backups.create_backup(config)
    assert (
        first_finding(backup_status.faults(backup_status.status(config), host_ref("m"))) is None
        and not fallback.exists()
    )


@pytest.mark.parametrize("part_bytes", [1, backup_s3.PART_BYTES])
def test_an_object_that_appears_after_the_listing_is_neither_overwritten_nor_deleted(
    server: S3Server, config: Config, monkeypatch: pytest.MonkeyPatch, part_bytes: int
) -> None:
    upload, theirs = backup_s3.Bucket.upload, {}

    def lose_the_race(bucket: backup_s3.Bucket, file: Path, url) -> None:
        theirs[url.key] = bytes(file.stat().st_size)
        server.store.put(url.key, theirs[url.key])
        upload(bucket, file, url)

    with monkeypatch.context() as patch, pytest.raises(Refusal, match="exists"):
        patch.setattr(backup_s3, "PART_BYTES", part_bytes)
        patch.setattr(backup_s3.Bucket, "upload", lose_the_race)
        backups.create_backup(config)
    backups.create_backup(config)
    assert theirs == {key: bytes(server.store.get(key).bytes()) for key in theirs}


def test_a_server_without_conditional_writes_gets_a_plain_one(server: S3Server) -> None:
    stored = []

    class Handler(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            stored.extend([] if self.headers["If-None-Match"] else [body])
            self.send_response(501 if self.headers["If-None-Match"] else 200)
            self.send_header("ETag", '"1"')
            self.send_header("Content-Length", "0")
            self.end_headers()

    with HTTPServer((ADDRESS, 0), Handler) as simple:
        threading.Thread(target=simple.serve_forever, args=(0.05,), daemon=True).start()
        settings = server.settings | {"snapshot_s3_endpoint": f"http://{ADDRESS}:{simple.server_port}"}
        try:
            backup_s3.Bucket(BUCKET, settings)._create(parse(f"s3://{BUCKET}/a"), b"content")
        finally:
            simple.shutdown()
    assert stored == [b"content"]


@contextmanager
def object_lock(server: S3Server, refused: list[str]) -> Iterator[str]:
    """An endpoint that refuses uploads without a checksum, as S3 does for a bucket with a default retention. It passes
    all other requests on to the server."""

    class Handler(BaseHTTPRequestHandler):
        def relay(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"] or 0))
            if self.command == "PUT" and not self.headers["x-amz-checksum-sha256"]:
                refused.append(self.path)
                self.send_error(400)
                return
            with closing(HTTPConnection(server.plain_endpoint.removeprefix("http://"))) as upstream:
                upstream.request(self.command, self.path, body, dict(self.headers))
                response = upstream.getresponse()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name != "Transfer-Encoding":
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response.read())

        do_PUT = do_POST = do_GET = do_HEAD = do_DELETE = relay

    with HTTPServer((ADDRESS, 0), Handler) as locked:
        threading.Thread(target=locked.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://{ADDRESS}:{locked.server_port}"
        finally:
            locked.shutdown()


def test_a_bucket_with_object_lock_takes_every_kind_of_upload(server: S3Server, config: Config, tmp_path: Path) -> None:
    prefix, refused = parse(config.snapshot_dir), []
    (tmp_path / "large").write_bytes(bytes(backup_s3.PART_BYTES + 1))
    with object_lock(server, refused) as endpoint:
        config = dataclasses.replace(config, snapshot_s3_endpoint=endpoint)
        made = backups.create_backup(config)
        BucketStorage(prefix, config).upload(tmp_path / "large", parse(f"{config.snapshot_dir}large"))
        BucketStorage(prefix, config).create("password", b"a")
        volumes = BucketStorage(prefix, config)
        volumes.write("lock", b"b")
        volumes.write("pack", b"c")
        volumes.remove("lock")
    others = [f"{tmp_path.name}/{name}" for name in ("large", "password", "pack")]
    assert server.keys(tmp_path.name) == sorted([key_of(made), *others])
    assert len(refused) == 4, "only the first upload of each client lacks the checksum"


@pytest.fixture
def released_bucket(server: S3Server, config: Config, monkeypatch: pytest.MonkeyPatch):
    """Creates a bucket with the password beside the backups, as release 0.6 leaves it."""
    api = MemoryApi()
    monkeypatch.setattr(password, "call", api.admin_call)
    monkeypatch.setattr(password_command, "call", api.admin_call)

    def create(name: str, kind: str) -> tuple[Config, BucketStorage]:
        server.request("PUT", name, *(["-H", "x-amz-bucket-object-lock-enabled: true"] if kind == "locked" else []))
        if kind == "versioned":
            versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
            server.request("PUT", f"{name}?versioning=", "--data-binary", versioning)
        own = dataclasses.replace(config, volume_backup_dir=f"s3://{name}/a b+ü")
        storage = BucketStorage(parse(own.volume_backup_dir), own)
        for key in (password.PASSWORD_FILE, password.PASSWORD_FILE, f"{password.PASSWORD_FILE}.other"):
            storage.write(key, b"open sesame")
        return own, storage

    return create


@pytest.mark.parametrize(("kind", "is_hidden"), [("plain", False), ("versioned", False), ("versioned", True)])
def test_a_saved_password_leaves_no_version_in_the_bucket(server: S3Server, released_bucket, kind, is_hidden) -> None:
    name = f"{kind}-{int(is_hidden)}"
    config, storage = released_bucket(name, kind)
    if is_hidden:  # This is what the command did in release 0.6.
        password.move_to_secret(config, storage, "open sesame")
        storage.remove(password.PASSWORD_FILE)
    assert "and not in s3://" in password_command.confirm(config, "open sesame")
    versions = server.request("GET", f"{name}?versions=")
    assert "restic.password<" not in versions and "restic.password.other<" in versions
    assert password_command.show(config) == "open sesame"


def test_a_locked_version_of_the_password_is_named(server: S3Server, released_bucket) -> None:
    config, _ = released_bucket("locked", "locked")
    hold = ("PUT", "locked/a%20b%2B%C3%BC/restic.password?legal-hold=", "--data-binary")
    server.request(*hold, "<LegalHold><Status>ON</Status></LegalHold>")
    for _ in range(2):
        with pytest.raises(Refusal, match=r"the version \S+ of s3://locked/.*/restic.password stays"):
            password_command.confirm(config, "open sesame")
    assert password_command.show(config) == "open sesame"


def test_the_status_does_not_wait_for_a_silent_server(config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_status, "BUCKET_SECONDS_MAX", 0.2)
    with socket.create_server((ADDRESS, 0)) as silent:
        config = dataclasses.replace(config, snapshot_s3_endpoint=f"http://{ADDRESS}:{silent.getsockname()[1]}")
        assert (
            "does not respond"
            in first_finding(backup_status.faults(backup_status.status(config), host_ref("m"))).message
        )


@pytest.mark.parametrize("is_killed", [False, True])
def test_an_upload_that_was_not_verified_is_removed_and_replaces_nothing(
    server: S3Server, config: Config, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_killed: bool
) -> None:
    good, pieces = backups.create_backup(config), backup_s3.Bucket._read_chunks

    def damage_first(bucket: backup_s3.Bucket, url) -> Iterator[bytes]:
        if is_killed:
            raise KeyboardInterrupt
        server.store.put(url.key, bytes(good.size))
        return pieces(bucket, url)

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt if is_killed else Refusal):
        patch.setattr(backup_s3.Bucket, "_read_chunks", damage_first)
        backups.create_backup(config)
    assert backup_state.read(config).backups == (good,)
    assert key_of(good) in server.keys(tmp_path.name) and len(server.keys(tmp_path.name)) == 1 + is_killed
    made = backups.create_backup(config)
    assert server.keys(tmp_path.name) == [key_of(made)]


def test_a_damaged_or_missing_object_is_not_restored(server: S3Server, config: Config, tmp_path: Path) -> None:
    made = backups.create_backup(config)
    server.store.put(key_of(made), bytes(server.store.get(key_of(made)).bytes()).replace(b'"by": "a"', b'"by": "b"'))
    flags = [f"{flag_of(name)}={value}" for name, value in server.settings.items()]
    (tmp_path / "tmp").mkdir()
    for url, error in ((made.path, f"{made.path} is damaged"), (f"{made.path}2", "NoSuchKey")):
        done = run(
            KNARR,
            "snapshot",
            "restore",
            url,
            "--take-over",
            "--data-dir",
            tmp_path / "new",
            *flags,
            TMPDIR=f"{tmp_path}/tmp",
        )
        assert done.code == 1 and error in done.err, done
    assert not (tmp_path / "new").exists() and not any((tmp_path / "tmp").iterdir())


def test_a_file_of_several_parts_comes_back_whole_and_private(server: S3Server, tmp_path: Path) -> None:
    content, url = os.urandom(2 * backup_s3.PART_BYTES + 1), f"s3://{BUCKET}/größe 100%/a+b#c"
    (tmp_path / "large").write_bytes(content)
    backup_s3.Bucket(BUCKET, server.settings).upload(tmp_path / "large", parse(url))
    assert [each.path for each in backup_locations.list_backups(str(parse(url).parent), server.settings)] == [url]
    with backup_locations.local_file(url, server.settings) as file:
        assert file.read_bytes() == content and file.stat().st_mode & 0o777 == 0o600


def test_variables_give_the_keys_but_never_override_the_settings(
    server: S3Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY_ID)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"http://{ADDRESS}:{free_port(ADDRESS)}")
    assert backup_locations.list_backups(f"s3://{BUCKET}/empty", {"snapshot_s3_endpoint": server.plain_endpoint}) == []
    monkeypatch.setenv("AWS_SESSION_TOKEN", "of-other-keys")
    assert backup_locations.list_backups(f"s3://{BUCKET}/empty", server.settings) == []


def test_a_master_backs_up_to_s3_and_a_new_host_restores_it(server: S3Server, tmp_path: Path) -> None:
    made = Cluster(tmp_path / "data", "127.77.33.2", free_port("127.0.0.1"), "hollow")

    def shell(script: str, **variables: str) -> str:
        done = manual.shell(script, tmp_path, **variables)
        assert done.code == 0, done
        return done.out

    [example] = [each for each in manual.blocks("backups.md", "yaml") if "s3://" in each]
    [keys] = manual.blocks("backups.md", "ini")
    [restore] = [each for each in manual.blocks("backups.md", "sh") if "snapshot list" in each]
    (tmp_path / "s3-credentials").write_text(keys.replace("KEY-ID", KEY_ID).replace("SECRET", SECRET))
    config = example.replace("https://s3.example.com", server.plain_endpoint).replace("/etc/knarr", str(tmp_path))
    config = config.replace("snapshot-recipients:", "# snapshot-recipients:")
    config += f"runtime: hollow\nnode-ip: {made.address}\nport: {made.port}\n"
    (tmp_path / "config.yaml").write_text(f"{config}data-dir: data\nsnapshot-schedule-cron: '@every 5s'\n")
    try:
        assert "would control the cluster" in manual.shell("knarr up --detach", tmp_path).err
        shell("knarr up --detach --snapshot-recipients none")
        assert made.http("POST", CONFIG_MAPS, {"metadata": {"name": "kept"}})[0] == 201
        eventually(lambda: backup_state.read(load(str(made.data_dir))).backups)
        assert "knarr_backup_failing 0" in made.http("GET", "/metrics")[1]
        assert f"s ago, s3://{BUCKET}/prod/knarr-" in shell("knarr snapshot save; knarr status")
        url = f"s3://{BUCKET}/by-hand"
        shell(f"knarr snapshot save {url}")
        assert f"{url} exists" in manual.shell(f"knarr snapshot save {url}", tmp_path).err
        assert '"by": ' in run(KNARR, "snapshot", "status", url, "--data-dir", made.data_dir).out
        assert f"{url} is good" in run(KNARR, "snapshot", "verify", url, "--data-dir", made.data_dir).out
        shell("knarr down")
        assert run("grep", "-rlF", "--devices=skip", SECRET, made.data_dir).out == ""

        shell("knarr down --purge --yes")
        (tmp_path / "config.yaml").write_text(f"{config}data-dir: data\n")
        shell(restore, BACKUP=shell("knarr snapshot list").split()[-1])
        assert made.http("GET", f"{CONFIG_MAPS}/kept")[0] == 200
    finally:
        manual.shell("knarr down --purge --yes", tmp_path)


def test_a_new_cluster_restores_a_volume_from_the_bucket(server: S3Server, tmp_path: Path) -> None:
    claim, prefix = "shop/data-db-0", f"{BUCKET}/{tmp_path.name}"
    (password := tmp_path / "password").write_text("open sesame\n")
    flags = [f"{flag_of(name)}={value}" for name, value in server.settings.items()]
    flags += [f"--volume-backup-dir=s3://{prefix}", f"--volume-backup-password-file={password}"]
    with cluster(tmp_path / "old", ADDRESS, "hollow", *flags) as old:
        start(old, "shop", stateful_set("db"))
        (directory := directory_of(old, claim)).mkdir(parents=True)  # Hollow pods create none.
        fill(directory)
        before = contents(directory)
        done = run(KNARR, "volume", "backup", claim, "--data-dir", old.data_dir)
        assert done.code == 0, done.err

    with cluster(tmp_path / "new", ADDRESS, "hollow", *flags) as new:
        password.write_text("another")
        done = run(KNARR, "volume", "restore", claim, KUBECONFIG=str(new.kubeconfig))
        assert done.code == 1 and f"the password in {password} is wrong" in done.err
        password.write_text("open sesame")
        done = run(KNARR, "volume", "restore", claim, KUBECONFIG=str(new.kubeconfig))
        assert done.code == 0, done.err
        assert contents(directory_of(new, claim)) == before

    keys = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
    repository = f"s3:{server.plain_endpoint}/{prefix}/{claim}"
    done = run("restic", "--no-cache", "-r", repository, "-p", password, "check", "--read-data", **keys)
    assert done.code == 0, done.err
