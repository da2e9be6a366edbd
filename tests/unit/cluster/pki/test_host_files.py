"""Goal: a host finds, repairs or renews exactly the certificates that need it, and uses only a directory that is its
own. Method: real keys in data directories, and a fake master that signs them."""

import dataclasses
import datetime
import errno
import json
import os
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from knarr.cli.verbs import down
from knarr.cluster.api import masters
from knarr.cluster.pki import credentials, host_certificates, key_file, keyring, prepare, renewal, rotation_state
from knarr.cluster.pki.authorities import read_certificate, read_key
from knarr.files.encryption_file import Key
from knarr.kits.crypto.certificates import CertificateSpec, make_key, sign
from knarr.status import lost_key

from tests.unit.cluster.host_fakes import (
    NODE_IP,
    OWN_IP,
    A,
    B,
    Overlay,
    failing,
    master_files,
    new_master,
    new_node,
    refused,
    sign_requests,
    write_files,
)

RENEW = "POST /knarr/v1/certificates"


def move_calendar(monkeypatch, days):
    class Later(datetime.datetime):
        @classmethod
        def now(cls, zone):
            return datetime.datetime.now(zone) + datetime.timedelta(days=days)

    for module in (credentials, renewal, host_certificates):
        monkeypatch.setattr(module, "datetime", Overlay(datetime, datetime=Later))


@pytest.mark.parametrize(
    "change", [{"signature": None}, {"signature": 1}, {"signature": "A"}, {"chain": 1}, {"chain": [1]}]
)
def test_a_malformed_rotation_document_is_rejected(tmp_path, change):
    pki = new_master(tmp_path).paths.pki
    state = dataclasses.replace(keyring.first_stage(pki, ["ca"], None), chain=change.get("chain", []))
    with pytest.raises(ValueError, match=r"not the state of a rotation|base64"):
        keyring.verify_state(pki, json.dumps(json.loads(keyring.sign_state(pki, state)) | change))


def test_a_bug_in_the_check_of_a_signature_does_not_read_as_not_signed(tmp_path, monkeypatch):
    pki = new_master(tmp_path).paths.pki
    document = keyring.sign_state(pki, keyring.first_stage(pki, ["ca"], None))
    monkeypatch.setattr(keyring, "is_issued_by", failing(AttributeError("a bug")))
    with pytest.raises(AttributeError, match="a bug"):
        keyring.verify_state(pki, document)


def test_a_state_does_not_undo_keys_that_were_replaced_by_hand(tmp_path):
    pki = new_master(tmp_path).paths.pki
    assert keyring.apply_local_state(pki, True) is None and not rotation_state.is_switching_keys(pki)
    (pki / rotation_state.FILE).write_text(keyring.sign_state(pki, keyring.first_stage(pki, ["ca"], None)))
    (pki / "sa.key").write_bytes(master_files("theirs")["sa.key"])
    assert keyring.apply_local_state(pki, True) is None
    (pki / "sa.key").unlink()
    assert keyring.apply_local_state(pki, True) is None and (pki / "ca.crt").read_bytes() == master_files()["ca.crt"]
    assert keyring.apply_local_state(pki, False).stage == "trusted"


@pytest.mark.parametrize(
    ("host", "foreign", "message"),
    [
        (new_node, "ca.crt", "agent.crt is not from a CA"),
        (new_node, "proxy.key", "proxy.key is not the key of"),
        (new_master, "ca.key", "ca.key is not the key of"),
        (new_master, "raft.key", "raft.key is not the key of"),
        (new_master, "", "admin.conf is missing or empty"),
    ],
)
def test_a_file_of_another_cluster_is_named(tmp_path, host, foreign, message):
    config = host(tmp_path)
    config.paths.admin_kubeconfig.touch()
    write_files(config.paths.pki, {foreign: master_files("theirs")[foreign]} if foreign else {})
    problem = credentials.certificate_problem(config) or credentials.renewable_certificate_problem(config)
    assert message in problem.message


@pytest.mark.parametrize(("days", "message"), [(-2, "is not valid before"), (4000, "expired on")])
def test_dates_that_do_not_fit_the_clock_are_named(tmp_path, monkeypatch, days, message):
    hosts = new_master(tmp_path / "master"), new_node(tmp_path / "node")
    move_calendar(monkeypatch, days)
    assert all(message in credentials.certificate_problem(each).message for each in hosts)
    assert message in credentials.renewable_certificate_problem(hosts[0]).message


def test_a_certificate_is_current_only_if_everything_fits(tmp_path, monkeypatch):
    pki = new_master(tmp_path).paths.pki
    authority = read_certificate(pki / "ca.crt")
    key = make_key()
    spec = CertificateSpec("x", "name", names=("one", "two"), host="a:1")

    def is_current(wanted=spec, signed=spec, key_file=key, issuer=authority):
        certificate = sign(signed, key.public_key(), authority, read_key(pki / "ca.key"))
        return host_certificates.is_certificate_current(certificate, key_file, wanted, issuer)

    assert is_current() and is_current(dataclasses.replace(spec, names=("one",)))
    for change in ({"common_name": "other"}, {"host": "a:2"}, {"names": ("one",)}, {"names": ()}):
        assert not is_current(signed=dataclasses.replace(spec, **change))
    assert not is_current(key_file=make_key()) and not is_current(issuer=read_certificate(pki / "raft-ca.crt"))
    for days, expected in ((-2, False), (200, True), (300, False)):
        move_calendar(monkeypatch, days)
        assert is_current() == expected


@pytest.mark.parametrize(
    ("days", "node_ip", "due", "is_renewed"),
    [(0, NODE_IP, True, False), (0, NODE_IP, False, True), (300, NODE_IP, True, True), (0, OWN_IP, True, True)],
)
def test_a_node_renews_when_it_is_due_and_keeps_its_keys(world, tmp_path, monkeypatch, days, node_ip, due, is_renewed):
    config = dataclasses.replace(new_node(tmp_path), node_ip=node_ip)
    key = (config.paths.pki / "agent.key").read_bytes()
    world.api.routes[RENEW] = lambda request: {"certificates": sign_requests(request.body)}
    move_calendar(monkeypatch, days)
    assert renewal.renew(config, due) == ["agent", "kubelet", "proxy"] * is_renewed
    assert (config.paths.pki / "agent.key").read_bytes() == key and config.paths.kubeconfig(
        "agent"
    ).exists() == is_renewed


def in_a_rotation(host, tmp_path):
    """A host at the stage in which the new CA signs."""
    signer = new_master(tmp_path / "signer").paths.pki
    config = host(tmp_path / "host")
    state = keyring.next_stage(keyring.first_stage(signer, ["ca"], None))
    (config.paths.pki / rotation_state.FILE).write_text(keyring.sign_state(signer, state))
    host_certificates.ensure(config)
    return config


@pytest.mark.parametrize("host", [new_node, new_master])
@pytest.mark.parametrize(
    "damage", ["deleted", "emptied", "cut in the first CA", "cut in the second CA", "foreign", "rolled back"]
)
def test_after_a_rotation_a_damaged_ca_file_is_named_and_a_renewal_repairs_it(world, tmp_path, host, damage):
    config = in_a_rotation(host, tmp_path)
    path = config.paths.pki / "ca.crt"
    whole = path.read_bytes()
    remains = {
        "emptied": b"",
        "cut in the first CA": whole[:100],
        "cut in the second CA": whole[:-100],
        "foreign": master_files("theirs")["ca.crt"],
        "rolled back": master_files()["ca.crt"],
    }
    path.unlink()
    if damage in remains:
        path.write_bytes(remains[damage])

    assert credentials.certificate_problem(config) is None
    problem = credentials.renewable_certificate_problem(config)
    assert str(path) in problem.message
    assert problem.hint.startswith("run `knarr certs renew`")

    def sign_if_trusted(request):
        assert path.read_bytes() == whole
        return {"certificates": sign_requests(request.body)}

    world.api.routes[RENEW] = sign_if_trusted
    assert "ca" not in renewal.renew(config, due=False)
    assert path.read_bytes() == whole
    assert credentials.renewable_certificate_problem(config) is None


def test_the_periodic_renewal_keeps_a_ca_file_that_was_copied_to_a_node_for_a_join(tmp_path):
    config = in_a_rotation(new_node, tmp_path)
    write_files(config.paths.pki, {"ca.crt": master_files()["ca.crt"]})
    assert renewal.renew(config, due=True) == []
    assert (config.paths.pki / "ca.crt").read_bytes() == master_files()["ca.crt"]
    assert "docs/operating/keys.md" in credentials.renewable_certificate_problem(config).hint


def test_an_expired_node_has_to_join_again(tmp_path, monkeypatch):
    config = new_node(tmp_path)
    move_calendar(monkeypatch, 400)
    with refused("certificate has expired", "knarr join"):
        renewal.renew(config, due=True)


def test_the_key_file_is_checked_on_masters_only(tmp_path):
    assert key_file.key_file_problem(new_node(tmp_path / "node")) is None
    node = new_node(tmp_path / "node", encryption_provider_config="/keys")
    assert "is for masters" in key_file.key_file_problem(node).message
    config = new_master(tmp_path / "master")
    key_file.key_file(config).path.write_text("nonsense")
    assert "another master" not in key_file.key_file_problem(config).hint
    masters.save_addresses(config, [B])
    assert key_file.key_file_problem(config).hint.startswith("copy it from another master")


@pytest.fixture
def checks(monkeypatch):
    """The full checks of certificates."""
    done = []
    ensure = host_certificates.ensure
    monkeypatch.setattr(host_certificates, "ensure", lambda config: done.append(ensure(config)))
    return done


def test_certificates_are_checked_again_only_after_a_change_or_a_day(world, tmp_path, monkeypatch, checks):
    monkeypatch.setattr(prepare, "time", world.clock)
    config = new_node(tmp_path)
    checks.clear()
    counts = []
    for change in (
        lambda: None,
        lambda: world.clock.sleep(3600),
        lambda: world.clock.sleep(86_400),
        lambda: world.clock.sleep(-10),
        lambda: config.paths.kubeconfig("proxy").write_text("edited"),
        lambda: monkeypatch.setattr(prepare, "STAMP_VERSION", 0),
    ):
        change()
        prepare.prepare(config)
        counts.append(len(checks))
    assert counts == [1, 1, 2, 3, 4, 5] and not prepare.certificates_current(dataclasses.replace(config, port=1))


@pytest.mark.parametrize("before", ["nothing", "an empty directory", "a cluster"])
def test_a_failed_start_removes_only_what_it_has_made(tmp_path, monkeypatch, checks, before):
    def fail(config):
        write_files(config.paths.pki, {"ca.key": b"", "../agent.conf": b""})
        raise OSError(errno.ENOSPC, "full")

    config = new_master(tmp_path / "old")
    if before != "a cluster":
        config = dataclasses.replace(config, data_dir=str(tmp_path / "new"))
    if before == "an empty directory":
        config.paths.data_dir.mkdir()
    monkeypatch.setattr(host_certificates, "ensure", fail)
    with refused("full", "free some space"):
        prepare.prepare(config)
    assert config.paths.data_dir.exists() == (before != "nothing")
    assert config.paths.pki.exists() == config.paths.kubeconfig("agent").exists() == (before == "a cluster")


@pytest.mark.parametrize(("known", "is_kept"), [([A], False), ([A, B], True)])
def test_only_a_single_master_forgets_its_old_address(tmp_path, known, is_kept):
    config = new_master(tmp_path)
    masters.save_addresses(config, known)
    prepare.forget_previous_address(config)
    assert config.paths.masters.exists()
    prepare.forget_previous_address(dataclasses.replace(config, node_ip=NODE_IP))
    assert config.paths.masters.exists() == is_kept


@pytest.mark.parametrize(
    ("names", "user", "message"),
    [
        ([], "owner", None),
        (["lost+found"], "owner", None),
        (["pki", "run", ".config.json.x"], "owner", None),
        (["pki", "agent.conf", "proxy.conf", "logs"], "owner", None),
        (["volumes", "volume-records", "pki", "store"], "owner", None),
        (["pki", "agent.conf", "photos"], "owner", "is not empty"),
        (["run"], "owner", "is not empty"),
        (["volumes", "volume-records", "photos"], "owner", "is not empty"),
        (["pki"], "another", "belongs to"),
        ([], "another", "belongs to"),
    ],
)
def test_a_data_directory_must_be_empty_or_knarrs(tmp_path, monkeypatch, names, user, message):
    for name in names:
        (tmp_path / name).mkdir()
    tmp_path.chmod(0o755)
    monkeypatch.setattr(prepare, "os", Overlay(os, geteuid=lambda: os.geteuid() + (user != "owner")))
    if message:
        with refused(message):
            prepare.make_data_dir(prepare.Paths(tmp_path))
    else:
        prepare.make_data_dir(prepare.Paths(tmp_path))
    assert tmp_path.stat().st_mode & 0o777 == (0o755 if message else 0o700)


def test_a_directory_has_one_holder_at_a_time(tmp_path):
    with prepare.lock_directory(tmp_path), refused("another process holds it"), prepare.lock_directory(tmp_path):
        pass
    with prepare.lock_directory(tmp_path):
        pass


@pytest.mark.parametrize(("is_running", "flags"), [(True, []), (True, ["--yes"]), (False, [])])
def test_down_keeps_the_master_that_has_the_last_copy_of_the_key(tmp_path, monkeypatch, is_running, flags):
    config = new_master(tmp_path)
    config.paths.pki.mkdir(exist_ok=True)
    file = key_file.key_file(config)
    file.make_current(Key(bytes(32)))
    monkeypatch.setattr(lost_key, "role_process", lambda *_: Mock() if is_running else None)
    monkeypatch.setattr(down.lifecycle, "down", stop := Mock())
    assert lost_key.last_copy_in_memory(config) is None
    file.path.unlink()
    done = CliRunner().invoke(down.command, ["--data-dir", config.data_dir, *flags])
    assert stop.called == (not is_running or bool(flags))
    assert stop.called or "encryption-key.id: the master then writes" in done.exception.hint
