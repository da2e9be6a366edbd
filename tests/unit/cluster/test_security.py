"""Goal: no master silently lacks the cluster's security settings. Method: the settings of the audit log, on hosts that
are only configured."""

import json

import pytest
from knarr.cluster import startup
from knarr.cluster.config import load
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import security

POLICY = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: Metadata\n"


@pytest.fixture
def policy(tmp_path):
    (tmp_path / "policy.yaml").write_text(POLICY)
    return tmp_path / "policy.yaml"


def configured(directory, warnings=None, **flags):
    request = startup.RequestedSettings(str(directory), {"node_ip": "127.0.0.1", "node_name": "m", **flags}, {})
    return startup.configure(request, ([] if warnings is None else warnings).append)


def audited(directory, policy):
    return configured(directory, audit_policy_file=str(policy), audit_log_path=str(directory / "logs" / "audit.log"))


def test_a_start_warns_of_a_file_that_every_user_may_replace(tmp_path, policy):
    policy.chmod(0o666)
    warnings = []
    configured(tmp_path / "m1", warnings, audit_policy_file=str(policy), audit_log_path=str(tmp_path / "audit.log"))
    assert [each.partition(": every user")[0] for each in warnings] == [f"warning: {policy} is not protected"]


def test_a_joining_master_inherits_files_and_gets_its_own_paths(tmp_path, policy):
    cluster = security.shared_settings(audited(tmp_path / "m1", policy))
    values, files = security.inherit(configured(tmp_path / "m2"), cluster)
    assert values == {
        "audit_policy_file": f"{tmp_path}/m2/pki/audit-policy-file.json",
        "audit_log_path": f"{tmp_path}/m2/logs/audit.log",
    }
    assert json.loads(files["pki/audit-policy-file.json"])["rules"] == [{"level": "Metadata"}]


def test_a_joining_master_may_repeat_the_settings_in_another_spelling(tmp_path, policy):
    cluster = security.shared_settings(audited(tmp_path / "m1", policy))
    policy.write_text("# the same\nrules: [{level: Metadata}]\nkind: Policy\napiVersion: audit.k8s.io/v1\n")
    own = configured(tmp_path / "m2", audit_policy_file=str(policy), audit_log_path=str(tmp_path / "other.log"))
    assert security.inherit(own, cluster) == ({}, {})


def test_a_joining_master_with_other_settings_is_rejected(tmp_path, policy):
    cluster = security.shared_settings(audited(tmp_path / "m1", policy))
    policy.write_text(POLICY.replace("Metadata", "None"))
    own = audited(tmp_path / "m2", policy)
    with pytest.raises(Refusal, match="--audit-policy-file differs in this cluster"):
        security.inherit(own, cluster)
    with pytest.raises(Refusal, match="--audit-log-path is not set in this cluster"):
        security.inherit(own, {})
    with pytest.raises(Refusal, match="the cluster sets newer-setting, which this version of knarr lacks"):
        security.inherit(configured(tmp_path / "m3"), {"newer-setting": True})


def test_roles_use_the_content_of_the_last_start(tmp_path, policy):
    first = audited(tmp_path / "m1", policy)
    first.save()
    policy.write_text("half: [edited")
    assert security.saved_file_contents(load(first.data_dir)) == security.saved_file_contents(first)
    policy.write_text(POLICY.replace("Metadata", "Request"))
    assert configured(tmp_path / "m1").differing_flags(first) == ["--audit-policy-file"]
    policy.unlink()
    warnings = []
    assert security.saved_file_contents(configured(tmp_path / "m1", warnings)) == security.saved_file_contents(first)
    assert warnings == [f"warning: {policy} is gone; using the content that it had at the last start"]


def test_none_switches_a_setting_off(tmp_path, policy):
    audited(tmp_path / "m1", policy).save()
    assert security.shared_settings(configured(tmp_path / "m1", audit_policy_file="none", audit_log_path="none")) == {}


def test_a_node_rejects_the_settings(tmp_path, policy):
    with pytest.raises(Refusal, match="--audit-policy-file is for masters"):
        configured(tmp_path / "n", role="node", audit_policy_file=str(policy), audit_log_path=str(tmp_path / "a.log"))


def test_the_order_of_a_list_is_no_difference(tmp_path):
    first = configured(tmp_path / "m1", enable_admission_plugins=("NodeRestriction", "DenyServiceExternalIPs"))
    second = configured(tmp_path / "m2", enable_admission_plugins=("DenyServiceExternalIPs", "NodeRestriction"))
    assert security.inherit(second, json.loads(json.dumps(security.shared_settings(first)))) == ({}, {})
    with pytest.raises(Refusal, match="--enable-admission-plugins is "):
        security.inherit(second, {"enable-admission-plugins": ["NodeRestriction"]})
