"""Goal: a service gets its image's VOLUME and HEALTHCHECK as under Docker Compose. Method: conversions with a given
configuration. tests/manual/compose asks the real Docker the same."""

from dataclasses import replace

import pytest
from knarr.cluster.refusal import Refusal
from knarr.compose.image_records import KnownImage, recorded_image
from knarr.compose.service import Target
from knarr.conventions.docker_habits import FILL_VOLUMES
from knarr.conventions.image_reports import ImageConfig

from tests.unit.compose.projects import ON_A_NODE, after, application, port, volume

DATA = {"Volumes": {"/var/db/data/": {}}}
CHECK = {"Test": ["CMD-SHELL", "ping $(a)"], "Interval": 5 * 10**9, "Timeout": 10**6, "Retries": 7}
PORT = {"ports": [port(80, "8080")]}


def converted(config, keys=None, **others):
    services = {"db": keys or {}, **others}
    images = {title: KnownImage("web:1", "web:1@sha256:1", ImageConfig()) for title in services}
    images["db"] = images["db"]._replace(config=ImageConfig.parse(config))
    return application(services, replace(ON_A_NODE, images=images))


def sources(component):
    volumes = {each["name"]: each for each in component.template["spec"].get("volumes", ())}
    found = {each["mountPath"]: volumes[each["name"]] for each in component.container.get("volumeMounts", ())}
    return {path: each.get("persistentVolumeClaim", {}).get("claimName") for path, each in found.items()}


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({}, {"/var/db/data": "db-var-db-data"}),
        ({"volumes": [volume(None, "/var/db/data")]}, {"/var/db/data": "db-var-db-data"}),
        ({"volumes": [volume("own", "/var/db/data")]}, {"/var/db/data": "own"}),
        ({"volumes": [volume("own", "/var/db")]}, {"/var/db": "own", "/var/db/data": "db-var-db-data"}),
        ({"volumes": [volume("own", "/var/db/data/a")]}, {"/var/db/data": "db-var-db-data", "/var/db/data/a": "own"}),
        (
            {"volumes": [volume("db-var-db-data", "/a")]},
            {"/a": "db-var-db-data", "/var/db/data": "db-var-db-data-image"},
        ),
        ({"tmpfs": ["/var/db/data/:size=1m"]}, {"/var/db/data": None}),
        ({"scale": 2}, {"/var/db/data": None}),
    ],
)
def test_a_volume_of_the_image_is_a_claim_unless_a_mount_has_its_very_path(keys, expected):
    made = converted(DATA, keys)
    (db,) = made.components
    assert sources(db) == expected
    assert {each["metadata"]["name"] for each in made.claims} == set(filter(None, expected.values()))


def test_the_claim_starts_with_the_files_of_the_image_and_passes_through_volumes_from():
    db, reader = converted(DATA, reader={"volumes_from": ["db:ro"]}).components
    assert db.template["metadata"]["annotations"][FILL_VOLUMES] == "db-var-db-data"
    assert sources(reader) == sources(db) and reader.container["volumeMounts"][0]["readOnly"]


def test_a_temporary_directory_costs_no_release_without_downtime():
    made = converted({"Volumes": {"/tmp": {}, "/var/run/app": {}}}, PORT)
    assert made.components[0].workload["spec"]["strategy"]["type"] == "RollingUpdate"
    assert (made.claims, made.warnings) == ([], [])


@pytest.mark.parametrize(
    ("keys", "strategy", "is_warned"),
    [
        (PORT, "Recreate", True),
        ({}, "Recreate", False),
        (PORT | {"volumes": [volume(None, "/var/db/data")]}, "Recreate", False),
        (PORT | {"volumes": [volume("own")]}, "Recreate", False),
        (PORT | {"deploy": {"update_config": {"order": "start-first"}}}, "RollingUpdate", False),
    ],
)
def test_downtime_that_only_the_image_causes_is_explained(keys, strategy, is_warned):
    made = converted(DATA, keys)
    assert made.components[0].workload["spec"]["strategy"]["type"] == strategy
    assert any("VOLUME /var/db/data" in each for each in made.warnings) == is_warned


@pytest.mark.parametrize(
    ("stated", "expected"),
    [
        ({}, (["/bin/sh", "-c", "ping $$(a)"], 5, 1, 7)),
        ({"interval": "2s", "timeout": "0s", "retries": 0}, (["/bin/sh", "-c", "ping $$(a)"], 2, 1, 7)),
        ({"test": ["CMD", "own"]}, (["own"], 5, 1, 7)),
        ({"test": ["NONE"]}, None),
        ({"disable": True}, None),
    ],
)
def test_the_files_keys_replace_single_parts_of_the_images_health_check(stated, expected):
    (db,) = converted({"Healthcheck": CHECK}, {"healthcheck": stated}).components
    probe = db.container.get("readinessProbe")
    timing = ("periodSeconds", "timeoutSeconds", "failureThreshold")
    assert (probe and (probe["exec"]["command"], *map(probe.get, timing))) == expected


def test_a_task_stays_a_task_although_its_image_has_a_health_check():
    (db,) = converted({"Healthcheck": CHECK}, {"restart": "on-failure"}).components
    assert db.restarts.is_job and not db.restarts.serves and "readinessProbe" not in db.container


@pytest.mark.parametrize("config", [{}, {"Healthcheck": {"Test": ["NONE"]}}])
def test_waiting_for_health_needs_a_check_in_the_file_or_the_image(config):
    web = after("service_healthy", "db")
    assert converted({"Healthcheck": CHECK}, web=web).components[0].health_seconds_max
    with pytest.raises(Refusal, match="healthcheck: is missing in the file and in the image"):
        converted(config, web=web)


def test_a_pinned_image_is_recorded_and_restarts_without_its_registry():
    (db,) = converted(DATA | {"Healthcheck": CHECK}, {"pull_policy": "always"}).components
    assert (db.container["image"], db.container["imagePullPolicy"]) == ("web:1@sha256:1", "IfNotPresent")
    assert recorded_image(db.workload).config == ImageConfig(("/var/db/data",), CHECK)


def test_convert_says_that_it_reads_no_image():
    warnings = application({"db": {"healthcheck": {"retries": 2}}}, Target()).warnings
    assert "a claim for each VOLUME, and its HEALTHCHECK" in " ".join(warnings)
    assert "db.healthcheck: has no effect" in " ".join(warnings)
