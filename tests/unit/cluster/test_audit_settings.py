"""Goal: wrong settings and files of the audit log are rejected before anything is written, a file with its line."""

import pytest
from knarr.client.audit_files import read_policy, read_webhook
from knarr.cluster import startup
from knarr.cluster.pki import host_certificates
from knarr.cluster.refusal import Refusal

POLICY = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: Metadata\n"
WEBHOOK = """apiVersion: v1
kind: Config
current-context: c
contexts: [{name: c, context: {cluster: k, user: u}}]
clusters:
- name: k
  cluster:
    server: https://127.0.0.1:1/events
    certificate-authority: ca.crt
users:
- name: u
  user:
    tokenFile: token
"""


@pytest.fixture
def file(tmp_path):
    host_certificates.ensure_authority(tmp_path)
    (tmp_path / "token").write_text("secret\n")
    (tmp_path / "damaged.crt").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    return tmp_path / "file.yaml"


@pytest.mark.parametrize(
    ("more", "expected"),
    [
        ("- level: metadata", "line 5: rules[1].level: must be one of None, Metadata"),
        ("- verbs: [get]", "line 5: rules[1].level: is required"),
        ("  user: [a]", "line 5: rules[0].user: unknown field; did you mean users?"),
        ("  verbs: get", 'line 5: rules[0].verbs: must be a list, not "get"'),
        ("omitStages: [Received]", "line 5: omitStages[0]: must be one of RequestReceived"),
        ("  nonResourceURLs:\n  - /a\n  - /*/b", "line 7: rules[0].nonResourceURLs[1]: must begin with /"),
        ("  namespaces: [a]\n  nonResourceURLs: [/a]", "line 6: rules[0].nonResourceURLs: cannot be in one rule"),
        ("  resources:\n  - group: apps/v1", 'line 6: rules[0].resources[0].group: "apps/v1" is not an API group'),
        ("  resources:\n  - resourceNames: [a]", "line 6: rules[0].resources[0].resourceNames: needs at least one"),
    ],
)
def test_a_wrong_policy_is_rejected_with_its_line(file, more, expected):
    file.write_text(POLICY + more)
    with pytest.raises(ValueError, match="line") as caught:
        read_policy(str(file))
    assert str(caught.value).startswith(f"{file}, {expected}")


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("current-context: c", "current-context: d", 'line 3: current-context: contexts has no "d"'),
        ("https://", "ftp://", "line 8: clusters[0].cluster.server: must be a URL"),
        ("/events", "/events?key=a", "line 8: clusters[0].cluster.server: may have a path, but no"),
        ("ca.crt", "token", "line 9: clusters[0].cluster.certificate-authority: contains no certificate"),
        ("ca.crt", "damaged.crt", "line 4: contexts[0].context: its cluster or user cannot be used"),
        ("tokenFile: token", "tokenFile: /", "line 13: users[0].user.tokenFile: / is not a regular file"),
        ("tokenFile: token", "exec: {command: a}", "line 13: users[0].user.exec: is not supported"),
        ("tokenFile: token", "client-certificate: ca.crt", "line 12: users[0].user: needs both"),
    ],
)
def test_a_wrong_kubeconfig_is_rejected_with_its_line(file, old, new, expected):
    file.write_text(WEBHOOK.replace(old, new))
    with pytest.raises(ValueError, match="line") as caught:
        read_webhook(str(file))
    assert str(caught.value).startswith(f"{file}, {expected}")


@pytest.mark.parametrize(("read", "text"), [(read_policy, POLICY), (read_webhook, WEBHOOK)])
def test_another_master_reads_the_same_without_the_other_files(file, tmp_path_factory, read, text):
    file.write_text(text)
    copy = tmp_path_factory.mktemp("other") / "copy.json"
    copy.write_text(read(str(file)))
    assert read(str(copy)) == copy.read_text()


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ({"audit_policy_file": None}, "--audit-log-path needs --audit-policy-file"),
        ({"audit_log_path": None}, "its events would go nowhere"),
        ({"audit_log_path": "-"}, "cannot be standard output"),
        ({"audit_log_path": "/"}, "/ is not a regular file"),
        ({"audit_log_path": "/dev/null/audit.log"}, "/dev/null is not a directory"),
        ({"audit_log_maxsize": -1}, "--audit-log-maxsize -1 is out of range"),
    ],
)
def test_flags_that_cannot_work_are_rejected(file, tmp_path, flags, expected):
    file.write_text(POLICY)
    valid = {"node_ip": "127.0.0.1", "audit_policy_file": str(file), "audit_log_path": str(tmp_path / "a.log")}
    with pytest.raises(Refusal, match=expected):
        startup.configure(startup.RequestedSettings(str(tmp_path / "data"), valid | flags, {}), print)
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("name", ["file.yaml", "link", "data/config.json", "data/pki/ca.key", "data/store/audit.log"])
def test_the_log_cannot_be_a_file_with_another_purpose(file, tmp_path, name):
    file.write_text(POLICY)
    (tmp_path / "link").symlink_to(file)
    flags = {"node_ip": "127.0.0.1", "audit_policy_file": str(file), "audit_log_path": str(tmp_path / name)}
    with pytest.raises(Refusal, match="has another purpose"):
        startup.configure(startup.RequestedSettings(str(tmp_path / "data"), flags, {}), print)
