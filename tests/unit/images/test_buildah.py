"""Goal: buildah gets a Dockerfile and settings with which it builds what Docker would."""

import tomllib
from pathlib import Path

import pytest
from knarr.images import buildah


@pytest.fixture
def prepare(tmp_path, monkeypatch):
    def prepare(dockerfile, *flags, registries=""):
        (tmp_path / "registries.conf").write_text(registries)
        monkeypatch.setenv("CONTAINERS_REGISTRIES_CONF", str(tmp_path / "registries.conf"))
        (tmp_path / "Dockerfile").write_text(dockerfile)
        (tmp_path / "scratch").mkdir(exist_ok=True)
        return buildah.prepare([f"--file={tmp_path}/Dockerfile", *flags, str(tmp_path)], tmp_path / "scratch")

    return prepare


def test_a_short_name_means_docker_hub_and_the_administrators_settings_stay(prepare):
    mirror = '# unqualified-search-registries = ["a"]\n[[registry]]\nlocation = "r.example"\ninsecure = true\n'
    used = prepare("FROM golang", registries=mirror).environment["CONTAINERS_REGISTRIES_CONF"]
    assert tomllib.loads(Path(used).read_text()) == {
        "unqualified-search-registries": ["docker.io"],
        "registry": [{"location": "r.example", "insecure": True}],
    }
    assert prepare("FROM golang", registries='unqualified-search-registries = ["r.example"]').environment == {}


@pytest.mark.parametrize(
    ("written", "built"),
    [
        ("COPY --link a b", "COPY  a b"),
        ("add --chown=1 \\\n  --link=true a b", "add --chown=1 \\\n   a b"),
        ("HEALTHCHECK --retries=1 --start-interval=1s CMD true", "HEALTHCHECK --retries=1  CMD true"),
        ("RUN cp --link a b", "RUN cp --link a b"),
        ("COPY a --link b", "COPY a --link b"),
    ],
)
def test_flags_that_only_save_time_are_left_out(prepare, written, built):
    file = prepare(f"FROM a\n{written}\n").arguments[0].removeprefix("--file=")
    assert Path(file).read_text() == f"FROM a\n{built}\n"


def test_a_rewritten_dockerfile_keeps_its_own_ignore_file_and_pull_asks_the_registry(prepare, tmp_path):
    (tmp_path / "Dockerfile.dockerignore").touch()
    flags = prepare("COPY --link a b", "--pull").arguments[1:-1]
    assert flags == [f"--ignorefile={tmp_path}/Dockerfile.dockerignore", "--pull=always"]


@pytest.mark.parametrize(
    ("step", "cure"),
    [
        ("RUN <<EOF\ntrue\nEOF", "Line 2 of the Dockerfile has a here-document"),
        ("RUN true && \\\n  cat <<-'END' >/a\nEND", "Line 2 of the Dockerfile has a here-document"),
        ("COPY --from=a --parents a b", "Line 2 of the Dockerfile has a flag"),
        ("RUN cat <<<word; echo $((1 << 2))", ""),
    ],
)
def test_newer_syntax_is_named_with_its_cure(prepare, step, cure):
    assert prepare(f"FROM a\n{step}\n").cure.partition(",")[0].partition(" that")[0] == cure
