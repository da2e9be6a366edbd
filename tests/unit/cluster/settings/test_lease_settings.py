"""Goal: the settings of the nodes' heartbeat are obeyed or refused, and can be taken back.
Method: flags and a configuration file for a stopped host."""

import click
import pytest
from click.testing import CliRunner
from knarr.cli import options
from knarr.cluster import startup
from knarr.cluster.config import load, resolve_config
from knarr.cluster.refusal import Refusal


@pytest.fixture
def host(tmp_path):
    """The data directory of a master whose interval is 60 s."""
    given = {"node_name": "a", "node_ip": "127.0.0.1", "runtime": "hollow", "node_lease_interval": 60}
    resolve_config(str(tmp_path), given).save()
    return str(tmp_path)


def start(host, flags, file=None):
    request = startup.merge_settings(host, file, flags, pytest.fail)
    resolve_config(host, request.values).save()
    return load(host)


def parse_flags(*words):
    parsed = {}
    command = click.command(name="up")(options.host_settings(lambda **flags: parsed.update(flags)))
    return CliRunner().invoke(command, words).output or parsed


def test_the_flag_takes_the_interval_back_to_auto(host):
    assert start(host, parse_flags()).node_lease_interval == 60
    assert start(host, parse_flags("--node-lease-interval=20")).node_lease_interval == 20
    assert start(host, parse_flags("--node-lease-interval=auto")).node_lease_interval is None


def test_the_file_takes_the_interval_back_to_auto(host, tmp_path):
    (file := tmp_path / "settings.yaml").write_text("node-lease-interval: auto\n")
    assert start(host, {}, str(file)).node_lease_interval is None


def test_other_words_and_other_numbers_have_no_auto():
    assert "'often' is neither a whole number nor 'auto'" in parse_flags("--node-lease-interval=often")
    assert "'auto' is not a valid integer" in parse_flags("--max-pods=auto")


@pytest.mark.parametrize("interval", [None, 40])
def test_a_given_grace_period_is_not_lengthened_even_if_it_equals_the_default(host, interval):
    with pytest.raises(Refusal, match=f"50 is too short for --node-lease-interval {interval or 60}"):
        start(host, {"node_monitor_grace_period": 50, "node_lease_interval": interval})
    for fitting in (30, "auto"):
        config = start(host, {"node_monitor_grace_period": 50, "node_lease_interval": fitting})
        assert config.node_monitor_grace_period == 50
