"""Goal: a Compose file means the same with the oldest and the newest supported Docker Compose, also at zero, empty and
false. Method: both real programs read the same files."""

from pathlib import Path

import pytest
from knarr.cluster.refusal import Refusal
from knarr.compose import reader
from knarr.compose.convert import convert
from knarr.compose.reader import Selection, read_project

from tests.support.compose import OLDEST, search_path, write_files
from tests.unit.compose.projects import ON_A_NODE

EDGES = """
services:
  zero:
    image: app:1
    restart: on-failure:0
    command: []
    entrypoint: [run]
    user: "0:0"
    working_dir: ""
    cpus: 0
    mem_limit: 0
    shm_size: 0
    pids_limit: -1
    init: false
    read_only: false
    networks: []
    environment: {EMPTY: "", ABSENT: null, ZERO: 0, "NO": false}
    healthcheck: {test: "true", interval: 0s, timeout: 0s, retries: 0, disable: false}
    ports: ["0:80", "81", {target: 82}, {target: 83, published: 0}]
    volumes:
      - ./short:/short
      - {type: bind, source: ./allowed, target: /allowed, bind: {create_host_path: true}}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 0}}
      - {type: volume, source: data, target: /data, read_only: false, volume: {nocopy: false}}
    secrets: [{source: token, mode: 0}, {source: token, target: shared, mode: 0440}]
    deploy: {update_config: {parallelism: 1, delay: 0s, monitor: 0s, max_failure_ratio: 0}}
  none: {image: app:1, restart: always, scale: 0, privileged: true, devices: ["/dev/null:/dev/x"]}
volumes: {data: {external: false}}
networks: {default: {internal: false, enable_ipv6: false}}
secrets: {token: {environment: TOKEN}}
"""
PROFILES = """
services:
  web: {image: app:1}
  debug: {image: app:1, profiles: [debug]}
  store: {image: app:1, profiles: [tools]}
  backup: {image: app:1, profiles: [tools], depends_on: [store]}
  other: {image: app:1, profiles: [other]}
"""


@pytest.fixture
def read(tmp_path, monkeypatch):
    def read(version, text, *services, variables="TOKEN=abc"):
        monkeypatch.setenv("PATH", search_path(version))
        reader.find_program.cache_clear()
        write_files(tmp_path, {"compose.yaml": text, ".env": variables})
        return read_project(Selection(name="shop", directory=str(tmp_path)), services)

    yield read
    reader.find_program.cache_clear()


each_version = pytest.mark.parametrize("version", [OLDEST, ""], ids=["oldest", "pinned"])


@pytest.mark.parametrize("text", [EDGES, PROFILES], ids=["edges", "profiles"])
def test_both_releases_give_the_same_objects(read, text):
    old, new = (convert(read(version, text), ON_A_NODE) for version in (OLDEST, ""))
    assert old.objects() == new.objects() and old.warnings == new.warnings


@each_version
def test_zero_empty_and_false_keep_their_meaning(read, version):
    components = {each.title: each for each in convert(read(version, EDGES), ON_A_NODE).components}
    zero = components["zero"]
    assert {each["name"]: each["value"] for each in zero.container["env"]} == {"EMPTY": "", "ZERO": "0", "NO": "false"}
    assert zero.container["securityContext"] == {"runAsUser": 0, "runAsGroup": 0}
    assert zero.container.keys().isdisjoint({"resources", "args", "workingDir"})
    assert zero.container["readinessProbe"]["failureThreshold"] == 3
    volumes = {each["name"]: each for each in zero.template["spec"]["volumes"]}
    assert [volumes[name]["hostPath"]["type"] for name in ("short", "allowed")] == ["DirectoryOrCreate"] * 2
    assert [each["mode"] for each in volumes["secrets"]["secret"]["items"]] == [0, 0o440]
    assert all("Egress" not in each["spec"].get("policyTypes", ()) for each in zero.routes)
    assert components["none"].workload["spec"]["replicas"] == 0


@each_version
@pytest.mark.parametrize("options", ["", ", bind: {create_host_path: false}"])
def test_a_missing_directory_that_must_not_be_created_is_refused(read, version, options):
    text = f"services: {{db: {{image: db, volumes: [{{type: bind, source: ./disk, target: /data{options}}}]}}}}"
    with pytest.raises(Refusal, match="disk does not exist"):
        convert(read(version, text), ON_A_NODE)


@each_version
def test_naming_a_service_adds_its_profile_to_the_active_ones(read, version, tmp_path):
    project = read(version, PROFILES, "backup", variables="COMPOSE_PROFILES=debug")
    assert project.inactive == {"other"} and "other" in project.every_profile["services"]
    assert project.files == [Path(tmp_path, "compose.yaml").resolve()]
    with pytest.raises(Refusal, match="no such service: wbe"):
        read(version, PROFILES, "wbe")
