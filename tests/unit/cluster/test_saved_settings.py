"""Goal: a host that loses config.json keeps its settings, and a master never takes a wrong range of Services. Method:
saved settings in a temporary directory, and an API server in this process."""

import dataclasses
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.apiserver import ApiServer, Options
from knarr.cluster.config import Config, load, resolve_config
from knarr.cluster.pki.prepare import prepare
from knarr.cluster.refusal import Refusal
from knarr.cluster.roles import service_range

STORED, OTHER = "10.100.0.0/20", "10.101.0.0/20"
HOST = {"node_name": "a", "node_ip": "127.0.0.1", "runtime": "hollow"}


def test_a_host_without_config_json_keeps_its_role_name_and_ranges(tmp_path: Path) -> None:
    config = resolve_config(str(tmp_path), HOST | {"role": "node", "join": "127.0.0.1:1", "service_cidr": STORED})
    config.save()
    config.paths.config.unlink()
    assert resolve_config(str(tmp_path), {}) == load(str(tmp_path)) == config


def test_a_start_writes_whichever_file_is_missing(tmp_path: Path) -> None:
    prepare(resolve_config(str(tmp_path), HOST))
    paths = load(str(tmp_path)).paths
    saved = paths.config.read_bytes()
    for path in (paths.config_copy, paths.config):
        path.unlink()
        prepare(resolve_config(str(tmp_path), {}))
        assert path.read_bytes() == saved and path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(("copy", "hint"), [(None, "config.copy has the same settings"), ("", "all its flags again")])
def test_the_hint_for_a_damaged_file_promises_only_a_good_copy(tmp_path: Path, copy: str | None, hint: str) -> None:
    config = resolve_config(str(tmp_path), HOST)
    config.save()
    config.paths.config.write_text("")
    if copy is not None:
        config.paths.config_copy.write_text(copy)
    with pytest.raises(Refusal, match=r"config\.json is damaged") as raised:
        load(str(tmp_path))
    assert hint in raised.value.hint


@pytest.fixture
def master(tmp_path: Path) -> Iterator[tuple[ApiServer, Config]]:
    """A server that has opened the store of an earlier start, and does not serve yet."""
    config = resolve_config(str(tmp_path), HOST | {"service_cidr": STORED})
    prepare(config)
    options = Options(
        store_dir=str(config.paths.store),
        pki_dir=str(config.paths.pki),
        address="127.0.0.1",
        port=0,
        service_cidr=STORED,
    )
    first = ApiServer.open(options)
    first.start(options)
    first.stop()
    server = ApiServer.open(options)
    yield server, config
    server.stop()


def start(server: ApiServer, config: Config, **given: str) -> None:
    resolve_config(config.data_dir, HOST | given).save()
    assert service_range.confirm_service_cidr(server.local, load(config.data_dir))


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_new_range_is_refused_and_not_saved(master: tuple[ApiServer, Config], is_lost: bool) -> None:
    server, config = master
    if is_lost:
        config.paths.config.unlink()
        config.paths.config_copy.unlink()
    with pytest.raises(Refusal, match=f"range of Services, {STORED}"):
        start(server, config, **({} if is_lost else {"service_cidr": OTHER}))
    assert load(config.data_dir).service_cidr == STORED
    start(server, config)


def test_a_cluster_that_already_runs_with_another_range_starts(master: tuple[ApiServer, Config]) -> None:
    server, config = master
    dataclasses.replace(config, service_cidr=OTHER).save()
    start(server, config, service_cidr=OTHER)
    with pytest.raises(Refusal, match=STORED):
        start(server, config, service_cidr="10.102.0.0/20")
    assert load(config.data_dir).service_cidr == OTHER
    start(server, config, service_cidr=STORED)
    assert load(config.data_dir).previous_service_cidr is None
