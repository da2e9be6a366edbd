"""Goal: `knarr compose` gives Docker Compose's values to real containers, and reports mistakes. Method: the command
with Docker's real program. `tests/manual.sh compose` compares many more projects."""

import re

import pytest
from knarr.codec import yaml_load_all

from tests.support.clusters import KNARR, ROOT, run
from tests.support.compose import knarr_compose, search_path, write_files
from tests.support.polling import eventually

PROJECT = """
services:
  my_store:
    image: knarr.dev/busybox:1
    command: [sh, -c, 'trap exit TERM; echo "$$0" >/etc/index.html; httpd -f -p 7001 -h /etc & wait', "${WORDS}"]
    volumes: ["files:/etc"]
    healthcheck: {test: cat /etc/index.html, interval: 1s, start_period: 2m}
  reader:
    image: knarr.dev/busybox:1
    command: sh -c "until wget -qO- my_store:7001 my_store:7001/group; do sleep 1; done; exit $$CODE"
    environment: [CODE]
    depends_on: {my_store: {condition: service_healthy}}
  last:
    image: knarr.dev/busybox:1
    scale: 0
    depends_on: {reader: {condition: service_completed_successfully}}
volumes: {files: }
"""


def test_a_project_runs_fails_with_its_cause_and_keeps_its_volume(real, tmp_path):
    directory = write_files(tmp_path / "shop", {"compose.yaml": PROJECT, ".env": "WORDS='a $(b) $$c' # no\nCODE=0"})

    def compose(*arguments, **environment):
        return knarr_compose(directory, *arguments, "--data-dir", str(real.data_dir), prefix=real.prefix, **environment)

    done = compose("up", "-d")
    assert done.code == 0 and done.out == "shop is up, in the namespace shop\n", done.err
    assert "a $(b) $$c\nroot:x:0:\n" in real.ok("logs", "job/reader", "-n", "shop")

    done = compose("up", CODE="3")
    assert done.code == 1 and "my_store  unchanged" in done.err, done.err
    assert "Job shop/reader is unhealthy" in done.err and "use `knarr undo " in done.err, done.err
    cause = "error: compose.yaml, line 8: reader exited with code 3\n"
    assert f"{cause}  It was not taken back, because reader has run" in done.err, done.err

    done = compose("down")
    assert done.out == "shop is down; its volumes stay: files\n", done.err
    assert real.ok("get", "pods,pvc,services,secrets", "-n", "shop", "-o", "name") == "persistentvolumeclaim/files\n"

    assert compose("down", "--volumes", "--yes").code == 0
    eventually(lambda: "knarr.dev/bin-entries" in real.ok("get", "nodes", "-o", "json"))
    eventually(lambda: "shop/files" not in real.ok("get", "pv"))
    plan = "plan", "compose", "-f", directory / "compose.yaml", "up", "--data-dir", real.data_dir
    for done in (run(*real.prefix, KNARR, *plan, PATH=search_path()), compose("up")):
        assert done.code == 0, done.out + done.err
        assert "warning: the volume files starts empty, but its earlier data is in the bin" in done.err

    real.ok("delete", "namespace", "shop")
    one_off = "run", "--data-dir", str(real.data_dir), "reader"  # Later arguments would be the container's.
    for done in (compose("up"), knarr_compose(directory, *one_off, prefix=real.prefix)):
        assert done.code == 1 and "the volume files: it would start empty" in done.err, done.err


def test_the_log_that_a_failed_release_names_outlasts_its_pod(real, tmp_path):
    project = "services: {web: {image: 'knarr.dev/busybox:1', stop_grace_period: 0s, command: [sh, -c, '${SCRIPT}']}}"
    directory = write_files(tmp_path / "blog", {"compose.yaml": project})

    def up(script):
        return knarr_compose(directory, "up", "--data-dir", str(real.data_dir), prefix=real.prefix, SCRIPT=script)

    assert up("exec sleep 1000").code == 0
    done = up("echo no flask; exit 3")
    assert "It was taken back" in done.err, done.err
    arguments = re.search(r"see the whole log: knarr (logs .*)", done.err)[1].split()
    eventually(lambda: arguments[1] not in real.ok("get", "pods", "-n", "blog"))
    assert "no flask" in run(*real.prefix, KNARR, *arguments, KUBECONFIG=str(real.kubeconfig)).out


def test_the_manuals_example_converts_and_keeps_its_password_in_secrets(tmp_path):
    example = re.search(r"```yaml\n(.*?)```", (ROOT / "docs/start/compose.md").read_text(), re.S)[1]
    done = knarr_compose(write_files(tmp_path, {"compose.yaml": example, ".env": 'PASSWORD="two words"'}), "convert")
    objects = yaml_load_all(done.out)
    assert {each["kind"] for each in objects if "two words" in str(each)} == {"Secret"}, done.err
    assert "the output has Secrets with their values" in done.err
    workloads = {each["metadata"]["name"]: each["kind"] for each in objects if "template" in each.get("spec", ())}
    assert workloads == {"db": "Deployment", "migrate": "Job", "web": "Deployment"}
    assert "shop.example.com" in done.out


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({}, "error: there is no compose.yaml here\nhint: "),
        ({"compose.yaml": "services: {a: {imag: b}}"}, "error: Docker Compose cannot read the project: "),
        ({"compose.yaml": "services: {a: {image: b, gpus: all}}"}, "error: services.a.gpus: is not supported\nhint: "),
    ],
)
def test_a_project_that_cannot_work_prints_no_manifests(tmp_path, files, message):
    done = knarr_compose(write_files(tmp_path, files), "convert")
    assert (done.code, done.out) == (1, "") and done.err.startswith(message), done.err


def test_a_missing_or_old_program_is_named_with_its_install_line(tmp_path):
    done = run(KNARR, "compose", "convert", PATH=str(tmp_path))
    assert "it is not installed" in done.err and "apt-get install docker-compose" in done.err
    write_files(tmp_path, {"docker-compose": "#!/bin/sh\necho 1.29.2"})
    (tmp_path / "docker-compose").chmod(0o755)
    assert "only version 1.29.2 is installed" in run(KNARR, "compose", "convert", PATH=str(tmp_path)).err
