"""kubectl and knarr's own commands on a slow link. They must get every byte, and must end if the link breaks."""

import json
import re
import subprocess
import tempfile
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import islice, pairwise
from pathlib import Path
from typing import IO

import yaml

from tests.manual.soak.chores import NUMBERS_COUNT, PORT
from tests.manual.soak.site import Task, path_of
from tests.manual.soak.slow_link import SlowLink
from tests.support.clusters import KNARR, KUBECTL

NUMBERS = "".join(f"{number}\n" for number in range(1, NUMBERS_COUNT + 1)).encode()
# From 6 MB to 65 kB a second. Each round adds one of these to the choice, so that a short run stays short.
PAUSES_SECONDS = (0.005, 0.02, 0.1, 0.5)
LINES_COUNT = 300
WATCHED_COUNT = 20


def write_kubeconfig(task: Task, port: int) -> Path:
    master = task.site.master
    config = yaml.safe_load(master.kubeconfig.read_text())
    config["clusters"][0]["cluster"] |= {"server": f"https://127.0.0.1:{port}", "tls-server-name": master.address}
    path = task.site.scratch / f"{task.name}.conf"
    path.write_text(json.dumps(config))
    return path


@contextmanager
def client(task: Task, *arguments: str, bytes_max: float = float("inf")) -> Iterator[subprocess.Popen[bytes]]:
    """A running command. It is killed at the end of the block, or at the deadline."""
    site = task.site
    program = task.random.choice((KUBECTL, str(KNARR)))
    pause_seconds = task.random.choice(PAUSES_SECONDS[: task.round])
    link = SlowLink((site.master.address, site.master.port), pause_seconds, bytes_max)
    kubeconfig = write_kubeconfig(task, link.port)
    command = ["env", f"KUBECONFIG={kubeconfig}", f"HOME={site.scratch}", program, "-n", task.home, *arguments]
    with (
        closing(link),
        tempfile.TemporaryFile("w+") as errors,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors) as process,
    ):
        deadline = threading.Timer(site.options.deadline_seconds, process.kill)
        deadline.start()
        try:
            yield process
        except (AssertionError, OSError) as error:
            errors.seek(0)
            problem = error if deadline.is_alive() else "it hangs"
            raise AssertionError(f"{Path(program).name} {arguments[0]}: {problem}; {errors.read()[-300:]!r}") from None
        finally:
            deadline.cancel()
            process.kill()
            kubeconfig.unlink()


def output_of(process: subprocess.Popen[bytes]) -> IO[bytes]:
    assert process.stdout
    return process.stdout


def check_numbers(data: bytes) -> None:
    assert len(data) == len(NUMBERS), f"{len(data)} of {len(NUMBERS)} bytes arrived"
    assert data == NUMBERS, "other bytes arrived"


def check_lines(lines: list[bytes]) -> None:
    """The printer's lines are numbered."""
    assert len(lines) == LINES_COUNT, f"{len(lines)} of {LINES_COUNT} lines arrived"
    for earlier, later in pairwise(int(line.split()[0]) for line in lines):
        assert later == earlier + 1, f"line {later} follows line {earlier}"


def check_success(process: subprocess.Popen[bytes]) -> None:
    assert process.wait() == 0, f"it exited with {process.returncode}"


def read_exec(task: Task) -> None:
    with client(task, "exec", "printer", "--", "cat", "/www/numbers") as process:
        check_numbers(output_of(process).read())
        check_success(process)


def read_proxy(task: Task) -> None:
    with client(task, "get", "--raw", path_of(task.home, f"services/printer:{PORT}/proxy/numbers")) as process:
        check_numbers(output_of(process).read())
        check_success(process)


def read_copy(task: Task) -> None:
    copy = task.site.scratch / task.name
    with client(task, "cp", "printer:/www/numbers", str(copy)) as process:
        check_success(process)
        check_numbers(copy.read_bytes())
    copy.unlink()


def break_copy(task: Task) -> None:
    copy = task.site.scratch / task.name
    bytes_max = int(len(NUMBERS) ** task.random.uniform(0.55, 0.98))  # from 2 kB, and often during the set-up
    with client(task, "cp", "printer:/www/numbers", str(copy), bytes_max=bytes_max) as process:
        assert process.wait() > 0, f"it did not report that the link broke after {bytes_max} bytes"
    copy.unlink(missing_ok=True)


def read_port_forward(task: Task) -> None:
    with client(task, "port-forward", "--address=127.0.0.1", "printer", f":{PORT}") as process:
        address = re.search(r"127\.0\.0\.1:\d+", output_of(process).readline().decode())
        assert address, "it does not listen"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{address[0]}/numbers") as response:
            check_numbers(b"".join(response))


def read_attach(task: Task) -> None:
    with client(task, "attach", "printer") as process:
        check_lines(list(islice(output_of(process), 1, LINES_COUNT + 1)))  # It may begin within a line.


def read_logs(task: Task) -> None:
    with client(task, "logs", "--follow", f"--tail={LINES_COUNT // 2}", "printer") as process:
        check_lines(list(islice(output_of(process), LINES_COUNT)))


def read_watch(task: Task) -> None:
    maps = path_of(task.namespace, "configmaps")
    version = task.site.get(maps)["metadata"]["resourceVersion"]
    names = [f"{task.name}-{number}" for number in range(WATCHED_COUNT)]
    watch = f"{maps}?watch=true&labelSelector=app&resourceVersion={version}"
    with client(task, "get", "--raw", watch) as process:
        for name in names:
            task.site.create(maps, name, data={"text": "x" * 10_000})
        events = [json.loads(line) for line in islice(output_of(process), len(names))]
        seen = [event["object"]["metadata"].get("name") for event in events]
        assert seen == names, f"it saw only {seen}"


CLIENTS = (read_exec, read_proxy, read_copy, break_copy, read_port_forward, read_attach, read_logs, read_watch)
