"""Goal: hosts that are at most one stage apart trust each other, a crash at any write loses nothing, and only the
cluster's CA can make a host follow. Method: the `pki` directories of two masters, without servers."""

import dataclasses
import json
import shutil
from pathlib import Path

import pytest
from cryptography import x509
from knarr.apiserver.routes.join import KEYS as KEY_FILES
from knarr.cluster.config import Config
from knarr.cluster.hosts.join_request import find_ca
from knarr.cluster.pki import host_certificates, keyring, rotation_state
from knarr.cluster.pki.rotation_state import ANNOTATION, KEYS, RETIRED, Rotation
from knarr.cluster.rotation import hosts_behind
from knarr.kits.crypto.certificates import is_issued_by, key_hash, pem_of_public_key
from knarr.kits.crypto.pem import pem_blocks
from knarr.kits.system import paths

ISSUERS = {"apiserver": "ca", "admin": "ca", "raft": "raft-ca", "front-proxy-client": "front-proxy-ca"}


def master(directory: Path, like: Config | None = None) -> Config:
    """With the keys of another, as after a join or a restore."""
    config = Config(data_dir=str(directory), node_name=directory.name, node_ip="127.0.0.1")
    config.paths.pki.mkdir(parents=True)
    for file in KEY_FILES if like else ():
        shutil.copy(like.paths.pki / file, config.paths.pki)
    host_certificates.ensure(config)
    return config


@pytest.fixture(autouse=True)
def without_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paths.os, "fsync", lambda _descriptor: None)


@pytest.fixture
def first(tmp_path: Path) -> Config:
    return master(tmp_path / "first")


def follow(config: Config, document: str) -> None:
    keyring.save_state_if_newer(config.paths.pki, document, is_master=True)
    host_certificates.ensure(config)


def advance(config: Config, keys: tuple[str, ...] = KEYS) -> str:
    """Take a master to the next stage, and return its document."""
    state = rotation_state.read_local(config.paths.pki)
    is_over = state is None or state.stage == RETIRED
    following = keyring.first_stage(config.paths.pki, keys, state) if is_over else keyring.next_stage(state)
    follow(config, document := keyring.sign_state(config.paths.pki, following))
    return document


def certificates(config: Config, name: str) -> list[x509.Certificate]:
    return x509.load_pem_x509_certificates((config.paths.pki / f"{name}.crt").read_bytes())


def accepted(by: Config, of: Config) -> set[str]:
    """The credentials of one master that another accepts."""
    found = {
        name
        for name, issuer in ISSUERS.items()
        if any(is_issued_by(certificates(of, name)[0], each) for each in certificates(by, issuer))
    }
    signer = pem_of_public_key(host_certificates.read_key(of.paths.pki / "sa.key"))
    return found | ({"token"} if signer in pem_blocks((by.paths.pki / "sa.pub").read_text()) else set())


EVERYTHING = {*ISSUERS, "token"}


@pytest.mark.parametrize(
    ("keys", "kept"),
    [(KEYS, set()), (("ca",), {"token"}), (("service-account",), set(ISSUERS))],
    ids=["both", "ca", "service-account"],
)
def test_masters_trust_each_other_throughout_and_the_old_keys_not_at_the_end(
    first: Config, tmp_path: Path, keys: tuple[str, ...], kept: set[str]
) -> None:
    second, removed = master(tmp_path / "second", first), master(tmp_path / "removed", first)
    for _ in rotation_state.STAGES:
        assert accepted(first, removed) == EVERYTHING
        document = advance(first, keys)
        assert accepted(first, second) == accepted(second, first) == EVERYTHING
        follow(second, document)
    assert accepted(first, removed) == accepted(second, removed) == kept
    with pytest.raises(keyring.MissedKeyError):
        follow(removed, document)


class Crash(BaseException):
    pass


def test_a_master_finishes_a_stage_after_a_crash_at_any_write(
    first: Config, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    second, replace = master(tmp_path / "second", first), paths.os.replace
    for _ in rotation_state.STAGES:
        document, writes, has_crashed = advance(first), 0, True
        shutil.copytree(second.data_dir, before := tmp_path / "before")
        while has_crashed:
            shutil.rmtree(second.data_dir)
            shutil.copytree(before, second.data_dir)
            left = iter(range(writes := writes + 1))

            def crashing(source: Path, target: Path, left=left) -> None:
                if next(left, None) is None:
                    raise Crash
                replace(source, target)

            with monkeypatch.context() as patch:
                patch.setattr(paths.os, "replace", crashing)
                try:
                    follow(second, document)
                    has_crashed = False
                except Crash:
                    pass
            host_certificates.ensure(second)  # as at its start, without the cluster
            assert accepted(first, second) == accepted(second, first) == EVERYTHING
            for file in KEY_FILES:
                assert (second.paths.pki / file).read_bytes() == (first.paths.pki / file).read_bytes(), (writes, file)
        shutil.rmtree(before)


def test_a_snapshot_from_any_stage_can_finish_the_rotation(first: Config, tmp_path: Path) -> None:
    for name in rotation_state.STAGES[:-1]:
        document = advance(first)
        follow(restored := master(tmp_path / name, first), document)
        while rotation_state.read_local(restored.paths.pki).stage != RETIRED:
            advance(restored)
        assert len(certificates(restored, "ca")) == len(certificates(restored, "raft-ca")) == 1
        assert accepted(restored, first) == (set() if name == "trusted" else EVERYTHING)


def test_a_master_that_lags_does_not_bring_a_retired_ca_back(first: Config, tmp_path: Path) -> None:
    second, removed = master(tmp_path / "second", first), master(tmp_path / "removed", first)
    for _ in rotation_state.STAGES[:-1]:
        follow(second, advance(first))
    following = keyring.first_stage(second.paths.pki, ("service-account",), rotation_state.parse(advance(first)))
    follow(first, keyring.sign_state(second.paths.pki, following))
    assert accepted(first, removed) == set()


def test_masters_have_different_keys_only_while_both_know_it(first: Config, tmp_path: Path) -> None:
    both, differed = (first, second := master(tmp_path / "second", first)), []
    for name in rotation_state.STAGES:
        document = advance(first)
        if len({(each.paths.pki / "ca.key").read_bytes() for each in both}) > 1:
            assert all(rotation_state.is_switching_keys(each.paths.pki) for each in both)
            differed.append(name)
        follow(second, document)
    assert differed == ["signing"] and not rotation_state.is_switching_keys(first.paths.pki)


def test_the_chain_leads_back_through_four_rotations(first: Config) -> None:
    earlier = []
    for _ in range(keyring.CHAIN_MAX + 1):
        earlier.insert(0, certificates(first, "ca")[0])
        for _ in rotation_state.STAGES:
            advance(first, ("ca",))
    chain = certificates(first, "apiserver")
    assert all(map(is_issued_by, chain, chain[1:], strict=False))
    assert [any(is_issued_by(link, each) for link in chain) for each in earlier] == [True] * 4 + [False]


def test_the_document_does_not_show_the_new_keys(first: Config) -> None:
    documents = [advance(first) for _ in rotation_state.STAGES]
    for file in ("ca.key", "sa.key"):
        assert (first.paths.pki / file).read_text().splitlines()[1] not in "".join(documents)
    assert rotation_state.parse(documents[-1]).sealed == ""


def test_a_foreign_changed_or_earlier_document_is_not_followed(first: Config, tmp_path: Path) -> None:
    earlier, current = advance(first), advance(first)
    later: Rotation = keyring.next_stage(rotation_state.parse(current))
    changed = json.dumps(json.loads(current) | {"state": json.dumps(dataclasses.asdict(later))})
    for wrong in (advance(master(tmp_path / "foreign")), changed, "", "[]", '{"state": "{}"}', '{"state": 1}'):
        with pytest.raises(ValueError, match=r"has not signed it|not the state of a rotation"):
            follow(first, wrong)
    follow(first, earlier)
    assert rotation_state.local_document(first.paths.pki) == current


def test_a_joining_host_trusts_only_the_ca_of_the_hash(first: Config, tmp_path: Path) -> None:
    ours, theirs = ((each.paths.pki / "ca.crt").read_text() for each in (first, master(tmp_path / "foreign")))
    assert find_ca(ours + theirs, key_hash(ours.encode())) == ours
    assert find_ca(theirs + ours, key_hash(ours.encode())) == ours
    assert find_ca(theirs, key_hash(ours.encode())) == ""


def test_hosts_that_have_not_followed_are_named_with_a_reason() -> None:
    def node(name: str, serial: str, **conditions: str) -> dict:
        listed = [{"type": kind, "status": status, "message": "why"} for kind, status in conditions.items()]
        return {"metadata": {"name": name, "annotations": {ANNOTATION: serial}}, "status": {"conditions": listed}}

    nodes = [node("a", "2"), node("b", "1", Ready="Unknown"), node("c", "1", TasksFailing="True"), node("m", "1")]
    assert list(map(str, hosts_behind(nodes, {"a", "m", "n"}, 2))) == [
        "master m has not followed",
        "master n has no Node",
        "node b is down",
        "node c has not followed (why)",
    ]
