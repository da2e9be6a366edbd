"""Goal: the audit log's files are accepted in all their valid forms, and refused where they contradict themselves.
Method: tables. tests/unit/cluster/test_audit_settings.py checks the lines that the errors name."""

import json
from base64 import b64encode

import pytest
from knarr.client import http
from knarr.client.audit_files import read_policy, read_webhook, webhook_client

from tests.support.x509_samples import pem_block

CERTIFICATE, KEY = pem_block("CERTIFICATE"), pem_block("PRIVATE KEY")
PEM_DATA = b64encode(CERTIFICATE.encode()).decode()


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(http, "transport", lambda connection, _agent: connection)
    for name, text in (("crt", CERTIFICATE), ("key", KEY), ("token", "filed\n")):
        (tmp_path / name).write_text(text)
    return tmp_path / "file.json"


def policy(file, rule):
    document = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "metadata": {}, "rules": [{"level": "None"} | rule]}
    file.write_text(json.dumps(document))
    return json.loads(read_policy(str(file)))


@pytest.mark.parametrize(
    "rule",
    [
        {"nonResourceURLs": ["*", "/a", "/a/*"]},
        {"namespaces": ["a"], "resources": [{"group": ""}, {"group": "*"}, {"group": "a.example"}]},
        {"resources": [{"resources": ["pods"], "resourceNames": ["a"]}]},
    ],
)
def test_a_valid_rule_is_kept_without_the_metadata(file, rule):
    read = policy(file, rule)
    assert read["rules"] == [{"level": "None"} | rule] and "metadata" not in read


@pytest.mark.parametrize(
    ("rule", "message"),
    [
        ({"nonResourceURLs": ["a"]}, "must begin with /"),
        ({"nonResourceURLs": ["/a"], "resources": [{"group": ""}]}, "cannot be in one rule"),
        ({"resources": [{"group": "a" * 254}]}, "is not an API group"),
    ],
)
def test_a_wrong_rule_is_refused(file, rule, message):
    with pytest.raises(ValueError, match=message):
        policy(file, rule)


def webhook(file, cluster, user):
    document = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k"} | ({"user": "u"} if user else {})}],
        "clusters": [{"name": "k", "cluster": {"server": "https://a:1/events", "extensions": []} | cluster}],
        "users": [{"name": "other", "user": {"token": "other"}}, {"name": "u", "user": user}],
    }
    file.write_text(json.dumps(document))
    return read_webhook(str(file))


@pytest.mark.parametrize(
    ("cluster", "user", "expected"),
    [
        ({"insecure-skip-tls-verify": True}, {}, {"insecure": True, "token": "", "basic": ""}),
        ({"proxy-url": "socks5://me@proxy"}, {"username": "a", "password": "b"}, {"basic": "a:b"}),
        (
            {"certificate-authority-data": PEM_DATA},
            {"tokenFile": "token"},
            {"ca": CERTIFICATE.encode(), "token": "filed"},
        ),
        ({}, {"client-certificate": "crt", "client-key": "key"}, {"key": KEY.encode()}),
    ],
)
def test_a_webhook_is_reached_as_its_kubeconfig_says(file, cluster, user, expected):
    text = webhook(file, cluster, user)
    connection, url = webhook_client(text)
    assert (connection.servers, url) == (("https://a:1",), "https://a:1/events") and "extensions" not in text
    assert {name: getattr(connection, name) for name in expected} == expected


@pytest.mark.parametrize(
    ("cluster", "user", "message"),
    [
        *(
            ({"server": url}, {}, "must be a URL")
            for url in ("https:///a", "https://a:0", "https://a:b", "https://a/ b")
        ),
        *(({"server": url}, {}, "may have a path, but no") for url in ("https://me@a", "https://a#b")),
        ({"proxy-url": "https://a"}, {}, "begins with http:// or socks5://"),
        ({"certificate-authority": "crt", "insecure-skip-tls-verify": True}, {}, "combined with a certificate auth"),
        (
            {"certificate-authority": "crt", "certificate-authority-data": PEM_DATA},
            {},
            "with certificate-authority-data",
        ),
        ({"certificate-authority-data": "?"}, {}, "certificate-authority-data: is not base64"),
        ({}, {"username": "a", "token": "t"}, "cannot be combined with a token"),
        ({}, {"username": "a", "tokenFile": "token"}, "cannot be combined with a token"),
        ({}, {"token": "a\nb"}, "one line of ASCII"),
    ],
)
def test_a_webhook_that_cannot_work_is_refused(file, cluster, user, message):
    with pytest.raises(ValueError, match=message):
        webhook(file, cluster, user)
