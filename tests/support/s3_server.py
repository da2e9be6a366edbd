"""A real S3 server for tests: SeaweedFS, by default on loopback, with TLS, one bucket and one pair of keys."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from obstore.exceptions import BaseError
from obstore.store import S3Store

from tests.support.clusters import ROOT, free_port, run
from tests.support.etcds import certificates
from tests.support.polling import eventually

ADDRESS, BUCKET = "127.77.33.3", "backups"
PARTS = ("master", "volume", "filer", "s3")
KEY_ID, SECRET = "KNARRTESTKEY", "secret/of+the%test"
SIGNED = ("--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY_ID}:{SECRET}")


def credentials(file: Path, secret: str = SECRET) -> str:
    file.write_text(f"[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {secret}\n")
    return str(file)


@dataclass(frozen=True)
class S3Server:
    """settings: knarr's, by field. store: direct access to the bucket."""

    settings: dict[str, str]
    plain_endpoint: str
    store: S3Store

    def request(self, method: str, path: str, *options: str) -> str:
        """A request that obstore cannot send. options: curl's."""
        options += ("-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "Content-Type: application/xml")
        done = run("curl", "-fsS", *SIGNED, "-X", method, *options, f"{self.plain_endpoint}/{path}")
        assert done.code == 0, done.err
        return done.out

    def keys(self, prefix: str) -> list[str]:
        return sorted(each["path"] for each in self.store.list(prefix).collect())


@contextmanager
def s3_server(folder: Path, address: str = ADDRESS) -> Iterator[S3Server]:
    program = subprocess.check_output(["sh", ROOT / "tests/programs/get.sh", "weed"], text=True).strip()
    certificates(folder, [address])
    keys = [{"accessKey": KEY_ID, "secretKey": SECRET}]
    identity = {"name": "knarr", "credentials": keys, "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    names = [f"{part}.port{kind}" for part in PARTS for kind in ("", ".grpc")]
    first = free_port(address)
    ports = {name: first + offset for offset, name in enumerate([*names, "s3.port.https"])}
    flags = ports | {
        "dir": folder,
        "ip": address,
        "ip.bind": address,
        "master.telemetry": "false",
        "master.peers": "none",
        "master.volumeSizeLimitMB": 64,
        "volume.max": 256,  # Each bucket takes seven, and after a minute so does the log of the filer.
        "volume.minFreeSpace": "200MiB",
        "filer.localSocket": folder / "filer.sock",
        "s3.localSocket": folder / "s3.sock",
        "s3.port.iceberg": 0,
        "s3.config": folder / "s3.json",
        "s3.cert.file": folder / "etcd.crt",
        "s3.key.file": folder / "etcd.key",
    }
    command = [program, "server", "-s3", *(f"-{name}={value}" for name, value in flags.items())]
    with open(folder / "log", "wb") as log:
        process = subprocess.Popen(command, cwd=folder, env={"HOME": str(folder)}, stdout=log, stderr=log)
    try:
        plain = f"http://{address}:{ports['s3.port']}"

        def create_bucket() -> bool:
            assert process.poll() is None, (folder / "log").read_text()[-2000:]
            return run("curl", "-fsS", *SIGNED, "-X", "PUT", f"{plain}/{BUCKET}").code == 0

        eventually(create_bucket)
        settings = {
            "snapshot_s3_endpoint": f"https://{address}:{ports['s3.port.https']}",
            "snapshot_s3_credentials": credentials(folder / "credentials"),
            "snapshot_s3_ca": str(folder / "ca.crt"),
        }
        own = {"endpoint": plain, "aws_endpoint_url_s3": plain, "access_key_id": KEY_ID, "secret_access_key": SECRET}
        store = S3Store(BUCKET, config=own, client_options={"allow_http": True}, retry_config={"max_retries": 0})

        def stores_data() -> bool:  # it accepts buckets before that
            with suppress(BaseError):
                return bool(store.put("ready", b"a"))
            return False

        eventually(stores_data)
        yield S3Server(settings, plain, store)
    finally:
        process.kill()
        process.wait()
        for part in PARTS:  # no flag moves these
            Path(f"/tmp/seaweedfs-{part}-grpc-{ports[f'{part}.port.grpc']}.sock").unlink(missing_ok=True)
