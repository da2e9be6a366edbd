"""Goal: the files and flags of login and admission are obeyed, or rejected with their line."""

import json
import re
from pathlib import Path

import pytest
import yaml
from knarr.cluster.config import resolve_config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import admission, authentication
from knarr.files.kube_file import KubeFileError

from tests.support import doc_examples as manual
from tests.support.login import cases

ISSUER = {"oidc_issuer_url": "https://id.example.com", "oidc_client_id": "knarr"}


def written(directory: Path, text: str, name: str = "file.yaml") -> str:
    (directory / name).write_text(text)
    return str(directory / name)


def settled(directory: Path, **given):
    return resolve_config(str(directory), {"node_name": "a", "node_ip": "127.0.0.1", **given})


@pytest.mark.parametrize(("field", "value", "error"), cases.FILES + cases.UNSUPPORTED_FILES)
def test_files_are_validated_as_in_kubernetes(tmp_path: Path, field: str, value: object, error: str) -> None:
    path = written(tmp_path, yaml.safe_dump(cases.changed(field, value)))
    if error:
        with pytest.raises(KubeFileError, match=rf"(?s)^{re.escape(path)}, line \d+: .*{re.escape(error)}"):
            authentication.read_file(path)
    else:
        text = authentication.read_file(path)
        assert json.loads(text) == cases.changed(field, value)
        assert authentication.read_file(written(tmp_path, text)) == text


def test_an_error_in_an_expression_names_its_line(tmp_path: Path) -> None:
    example = manual.files("login.md")["authentication.yaml"]
    assert json.loads(authentication.read_file(written(tmp_path, example))) == yaml.safe_load(example)
    with pytest.raises(KubeFileError, match=r"line 16: jwt\[0\].userValidationRules\[0\].expression: compilation"):
        authentication.read_file(written(tmp_path, example.replace("startsWith", "beginsWith")))


@pytest.mark.parametrize(
    ("given", "username"),
    [
        ({}, {"claim": "sub", "prefix": "https://id.example.com#"}),
        ({"oidc_username_claim": "email"}, {"claim": "email", "prefix": ""}),
        ({"oidc_username_prefix": "-"}, {"claim": "sub", "prefix": ""}),
        ({"oidc_username_claim": "email", "oidc_username_prefix": "a:"}, {"claim": "email", "prefix": "a:"}),
    ],
)
def test_flags_become_a_configuration(tmp_path: Path, given: dict, username: dict) -> None:
    config = settled(tmp_path, **ISSUER, **given, oidc_required_claim=("a=b=c",), oidc_signing_algs=("ES256",))
    text, algorithms = authentication.login_options(config, {})
    [provider] = json.loads(text)["jwt"]
    assert provider["claimMappings"]["username"] == username and algorithms == ("ES256",)
    assert provider["claimValidationRules"] == [{"claim": "a", "requiredValue": "b=c"}]


@pytest.mark.parametrize(
    ("groups", "is_guarded"),
    [
        ({"claim": "groups", "prefix": ""}, True),
        ({"claim": "groups", "prefix": "sys"}, True),
        ({"expression": "claims.roles"}, True),
        ({"claim": "groups", "prefix": "oidc:"}, False),
        ({"claim": "", "prefix": ""}, False),
        ({"claim": "groups", "prefix": "system:"}, False),
        ({"expression": "claims.admin == true ? ['system:masters'] : []"}, False),
    ],
)
def test_reserved_groups_need_a_mapping_that_names_them(groups: dict, is_guarded: bool) -> None:
    own_rule = {"expression": "user.uid != ''"}
    mappings = {"username": {"claim": "sub", "prefix": "u:"}, "groups": groups}
    provider = {"issuer": {"url": "https://a"}, "claimMappings": mappings, "userValidationRules": [own_rule]}
    text = json.dumps({"jwt": [provider]}).encode()
    first, *added = json.loads(authentication.with_reserved_names(text))["jwt"][0]["userValidationRules"]
    assert first == own_rule and ["user.groups" in each["expression"] for each in added] == [True] * is_guarded
    assert authentication.issuers_with_open_names(text) == (["https://a"] if is_guarded else [])


@pytest.mark.parametrize(
    ("given", "error"),
    [
        ({"oidc_groups_claim": "groups"}, "--oidc-groups-claim needs --oidc-issuer-url"),
        ({"oidc_issuer_url": "https://a"}, "needs --oidc-client-id"),
        (ISSUER | {"oidc_issuer_url": "id.example.com"}, "must be an https URL"),
        (ISSUER | {"authentication_config": "a.yaml"}, "cannot be combined"),
        (ISSUER | {"oidc_signing_algs": ("HS256",)}, "'HS256' is not supported"),
        (ISSUER | {"oidc_required_claim": ("a",)}, "is not CLAIM=VALUE"),
        (ISSUER | {"oidc_required_claim": ("a=1", "a=2")}, "names a twice"),
        ({"enable_admission_plugins": ("AlwaysPullImages",)}, "'AlwaysPullImages' is not supported"),
    ],
)
def test_wrong_flags_are_rejected(tmp_path: Path, given: dict, error: str) -> None:
    with pytest.raises(Refusal, match=error):
        settled(tmp_path, **given)


@pytest.mark.parametrize("text", ["", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"])
def test_a_ca_file_needs_a_certificate(tmp_path: Path, text: str) -> None:
    with pytest.raises(ValueError, match=r"file\.yaml"):
        authentication.read_ca(written(tmp_path, text))


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("enforce: baseline", "enforce: strict", "line 10: plugins[0].configuration.defaults.enforce: must be one of"),
        ("enforce: baseline", "enforce-version: v1", "line 10: plugins[0].configuration.defaults.enforce-version: "),
        ("warn:", "warning:", "line 11: plugins[0].configuration.defaults.warning: unknown field; did you mean warn?"),
        ("[kube-system]", "[a, a]", "line 14: plugins[0].configuration.exemptions.namespaces[1]: 'a' is given twice"),
        ("[kube-system]", "[kube-*]", "line 14: plugins[0].configuration.exemptions.namespaces[0]: 'kube-*' is not"),
        ("name: PodSecurity", "name: EventRateLimit", "line 5: plugins[0].name: EventRateLimit cannot be configured"),
        ("    configuration:", "    path: a\n    configuration:", "line 5: plugins[0]: must have either"),
    ],
)
def test_a_wrong_admission_file_names_its_line(tmp_path: Path, old: str, new: str, error: str) -> None:
    example = manual.files("pod-security.md")["admission.yaml"]
    with pytest.raises(KubeFileError, match=re.escape(error)):
        admission.read_file(written(tmp_path, example.replace(old, new)))


def test_a_plugin_may_name_a_file(tmp_path: Path) -> None:
    inline = yaml.safe_load(manual.files("pod-security.md")["admission.yaml"])
    written(tmp_path, yaml.safe_dump(inline["plugins"][0]["configuration"]), "pods.yaml")
    path = written(tmp_path, yaml.safe_dump(inline | {"plugins": [{"name": "PodSecurity", "path": "pods.yaml"}]}))
    assert json.loads(admission.read_file(path)) == inline
