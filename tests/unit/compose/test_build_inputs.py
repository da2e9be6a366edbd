"""Goal: a plan expects the same image only while nothing has changed that a build could read."""

import os
from types import SimpleNamespace

import pytest
from knarr.cluster.paths import Paths
from knarr.compose import build_records
from knarr.compose.build_inputs import inputs_digest
from knarr.compose.builds import Build

from tests.support.compose import write_files

DOCKERFILE = "FROM base:1\nCOPY . /app\n"


def build_in(folder, **fields):
    return Build(str(folder), str(folder / "Dockerfile"), "", (), "", ())._replace(**fields)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "app/src/cache").mkdir(parents=True)
    return write_files(tmp_path / "app", {"Dockerfile": DOCKERFILE, "src/main.py": "1"})


@pytest.mark.parametrize(
    ("edit", "counts"),
    [
        (lambda main: os.utime(main, (1, 1)), False),
        (lambda main: main.write_text("2"), True),
        (lambda main: main.chmod(0o755), True),
        (lambda main: main.unlink(), True),
        (lambda main: main.rename(main.with_name("other.py")), True),
        (lambda main: main.with_name("empty").mkdir(), True),
        (lambda main: main.with_name("link").symlink_to("missing"), True),
        (lambda main: os.mkfifo(main.with_name("pipe")), True),
    ],
)
def test_contents_names_and_modes_count_and_times_do_not(folder, edit, counts):
    before = inputs_digest(build_in(folder))
    edit(folder / "src/main.py")
    after = inputs_digest(build_in(folder))
    assert before and after and (after != before) == counts


@pytest.mark.parametrize(
    ("files", "path", "counts"),
    [
        ({".dockerignore": "*.log"}, "a.log", False),
        ({".dockerignore": "*.log"}, "src/a.log", True),
        ({".dockerignore": "**/*.log"}, "src/a.log", False),
        ({".dockerignore": "/src/cache/\r\n"}, "src/cache/a", False),
        ({".dockerignore": "cache"}, "src/cache/a", True),
        ({".dockerignore": "#a"}, "#a", True),
        ({".dockerignore": "*\n!src/cache"}, "src/cache/a", True),
        ({".dockerignore": "*\n!src/cache"}, "src/a", False),
        ({".dockerignore": "*\n![ab]"}, "a", True),
        ({".dockerignore": "Dockerfile"}, "Dockerfile", True),
        ({".dockerignore": "a", ".containerignore": ""}, "a", True),
        ({".dockerignore": "a", "Dockerfile.dockerignore": ""}, "a", True),
    ],
)
def test_only_files_that_every_builder_ignores_are_left_out(folder, files, path, counts):
    before = inputs_digest(build_in(write_files(folder, files)))
    (folder / path).write_text("new")
    assert (inputs_digest(build_in(folder)) != before) == counts


@pytest.mark.parametrize(
    "fields",
    [
        {"flags": ("--pull",)},
        {"flags": ("--no-cache",)},
        {"flags": ("--build-context=base=docker-image://base:1",)},
        {"inline": "FROM base:1\nadd --chmod=755 \\\n https://example.com/tool /"},
        {"file": "/missing"},
    ],
)
def test_a_build_that_reads_from_elsewhere_has_no_digest(folder, fields):
    assert inputs_digest(build_in(folder, **fields)) is None


def test_a_recorded_image_is_expected_until_an_argument_the_base_or_the_cache_changes(folder, tmp_path, monkeypatch):
    images = {"1": {"docker.io/library/base:1"}, "2": {"docker.io/library/web:2"}}
    monkeypatch.setattr(build_records, "builder_images", lambda config: images)
    config = SimpleNamespace(paths=Paths(tmp_path))
    build = build_in(folder)
    assert build_records.known_image(config, build, "web") is None
    build_records.record(config, build, "web", inputs_digest(build), "web:2")
    images["3"] = {"docker.io/library/unrelated:1"}
    assert build_records.known_image(config, build, "web") == "web:2"
    assert build_records.known_image(config, build._replace(arguments=("A=b",)), "web") is None
    for image_id in ("1", "2"):
        images["new"] = images.pop(image_id)
        assert build_records.known_image(config, build, "web") is None
        images[image_id] = images.pop("new")
