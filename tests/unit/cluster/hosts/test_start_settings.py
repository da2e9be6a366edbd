"""Goal: a start checks its settings, and warns of changes that other hosts need too. Method: data directories of
stopped hosts."""

import pytest
from knarr.cluster import startup
from knarr.cluster.refusal import Refusal

from tests.unit.cluster.host_fakes import OWN_IP, B, failing, member_of, new_master, new_node, refused

ADDRESS = {"api_address": "192.0.2.100"}


def request(directory, **values):
    return startup.RequestedSettings(str(directory), values, {})


def test_only_a_master_can_be_renamed(tmp_path, said):
    for config in (new_master(tmp_path / "master"), new_node(tmp_path / "node")):
        assert startup.configure(request(config.data_dir), said) == config
    assert startup.configure(request(tmp_path / "master", node_name="x"), said).node_name == "x"
    with refused("--node-name cannot change"):
        startup.configure(request(tmp_path / "node", node_name="x"), said)


@pytest.mark.parametrize(
    ("others", "change", "warning"),
    [
        ((), {"cluster_domain": "x.internal"}, "--cluster-domain changes on this host only"),
        ((B,), {"api_audiences": ("vault",)}, "--api-audiences changes on this master only"),
        ((), {"api_audiences": ("vault",)}, None),
        ((B,), {"max_pods": 5}, None),
    ],
)
def test_a_change_that_other_hosts_need_too_gets_a_warning(tmp_path, said, others, change, warning):
    member_of(tmp_path, *others)
    startup.configure(request(tmp_path, **change), said)
    assert (warning in said.text) if warning else (" only;" not in said.text)


@pytest.mark.parametrize(
    ("check", "is_new"),
    [
        *((check, is_new) for check in ("log_config.check_files", "audit.check_log_path") for is_new in (False, True)),
        ("virtual_settings.check_changes", False),
        ("virtual_settings.check_changes", True),
        ("token_issuer.check_change", False),
    ],
)
def test_a_failed_check_prevents_the_start(tmp_path, said, monkeypatch, check, is_new):
    if not is_new:
        new_master(tmp_path)
    monkeypatch.setattr(f"knarr.cluster.settings.{check}", failing(Refusal("it is wrong")))
    with refused("it is wrong"):
        startup.configure(request(tmp_path, node_name="a", node_ip=OWN_IP, **ADDRESS), said)


@pytest.mark.parametrize("master", [False, True])
def test_settings_for_joining_can_be_previewed_but_start_no_cluster(tmp_path, said, master):
    joining = request(tmp_path, node_name="a", server=B, master=master)
    assert startup.preview_config(joining, said).master == master
    with refused("has not joined that cluster"):
        startup.configure(joining, said)
    with refused("--token is only for joining"):
        startup.preview_config(request(tmp_path, node_name="a", token="x"), said)
    new_master(tmp_path)
    assert startup.preview_config(joining, said).master


def test_a_host_leaves_loopback_once_it_has_a_network_of_the_same_family(world, tmp_path, said):
    config = startup.resolve_config(str(tmp_path), {"node_name": "a", "node_ip": "127.0.0.1"})
    config.save()
    for world.addresses, node_ip in (([], "127.0.0.1"), (["2001:db8::1"], "127.0.0.1"), ([OWN_IP], OWN_IP)):
        assert startup.configure(request(tmp_path, node_ip="auto"), said).node_ip == node_ip
    assert said == [f"this host has a network now; using {OWN_IP}"]
