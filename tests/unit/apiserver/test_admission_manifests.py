"""Goal: policies and webhooks from files apply, follow changes, and cannot be lifted through the API or by a mistake.
Method: a server in this process, with the configuration of docs/guides/admission.md."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from knarr.apiserver import ApiServer, admission_manifests
from knarr.apiserver.admission_manifests import AdmissionManifests
from knarr.apiserver.http import User
from knarr.cluster.config import Config
from knarr.cluster.settings import admission, exposed_files, security
from knarr.conventions.faults import host_ref
from knarr.errors import OpenError, StatusError
from knarr.files.admission_manifests import PLUGINS
from knarr.files.kube_file import KubeFileError
from knarr.status import security_status

from tests.api.webhooks import deny, serving
from tests.support.composed import configure, options_of
from tests.support.polling import eventually
from tests.support.status import first_finding

GROUP = "admissionregistration.k8s.io"
NAME = "a.static.k8s.io"
VALIDATING = "ValidatingAdmissionPolicy"
RULE = {"operations": ["CREATE"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]}
SELECTOR = {"objectSelector": {"matchLabels": {"checked": "yes"}}}
MATCH = {"matchConstraints": {"resourceRules": [RULE], **SELECTOR}}
EXAMPLE = re.findall(
    r"^```yaml\n(.*?)^```", (Path(__file__).parents[3] / "docs/guides/admission.md").read_text(), re.M | re.S
)[2]


def manifest(kind: str, name: str = NAME, **fields: object) -> dict:
    return {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": {"name": name}, **fields}


def policy(expression: str = "false", **spec: object) -> dict:
    return manifest(VALIDATING, spec=MATCH | {"validations": [{"expression": expression}]} | spec)


def webhooks(client: dict) -> dict:
    webhook = {"name": "a.b.c", "clientConfig": client, "admissionReviewVersions": ["v1"], "sideEffects": "None"}
    return manifest("ValidatingWebhookConfiguration", webhooks=[webhook | {"rules": [RULE]} | SELECTOR])


BINDING = manifest(f"{VALIDATING}Binding", spec={"policyName": NAME, "validationActions": ["Deny"]})


def write(directory: Path, *objects: dict) -> None:
    """Replace the file at once. On a busy disk, one that is overwritten stays empty for two of these short polls."""
    staged = directory / "all.new"
    staged.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    staged.replace(directory / "all.yaml")


@dataclass
class Master:
    server: ApiServer
    config: Config
    root: Path

    def differences(self) -> list[str]:
        """What `knarr status` and a join find different between the files and the server."""
        body = self.server.gateway.call(User("admin", groups=("system:masters",)), "GET", "/knarr/v1/security")[2]
        return security.differing_keys(security.host_fingerprints(self.config), json.loads(body)["fingerprints"])

    def load(self, plugin: str, *objects: dict) -> None:
        write(self.root / plugin, *objects)
        eventually(lambda: not self.differences())

    def create_binding(self, *, is_checked: bool = True) -> dict:
        """Store a binding, which only manifests may review. It names the policy of the manifests."""
        body = BINDING | {"metadata": {"generateName": "b-", "labels": {"checked": "yes" if is_checked else "no"}}}
        return self.server.local.request("create", GROUP, "v1", "validatingadmissionpolicybindings", body=body)


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Master]:
    root = tmp_path_factory.mktemp("manifests")
    text, entry = EXAMPLE.split("plugins:\n")
    text += "plugins:\n"
    for name, plugin in PLUGINS.items():
        (root / name).mkdir()
        own = entry.replace(f"{VALIDATING}Configuration", plugin.configuration_kind)
        text += own.replace(f"name: {VALIDATING}", f"name: {name}").replace("/etc/knarr/policies", str(root / name))
    (root / "admission.yaml").write_text(text)
    config = configure(str(root / "data"), "127.0.0.1", 7443)
    config = replace(config, admission_control_config_file=str(root / "admission.yaml"))
    options = replace(
        options_of(config),
        port=0,
        admission=admission.plugin_settings(config, security.saved_file_contents(config)),
        security_fingerprints=security.fingerprints(security.shared_settings(config)),
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(admission_manifests, "_POLL_SECONDS", 0.05)
        server = ApiServer.open(options)
        server.start(options)
        yield Master(server, config, root)
        server.stop()


def test_a_directory_that_others_may_write_to_is_reported_and_not_reloaded(master: Master) -> None:
    master.load(VALIDATING)
    errors = master.server._context.admission_manifests.errors
    config = security.load_security_files(master.config, pytest.fail)
    assert exposed_files.warnings(config) == []
    (master.root / VALIDATING).chmod(0o777)
    try:
        eventually(lambda: "every user may write" in "".join(errors()))
        write(master.root / VALIDATING, policy(), BINDING)
        for _ in range(2):  # Two polls must agree on a change.
            with pytest.raises(ValueError, match="every user may write"):
                master.server._context.admission_manifests._poll(VALIDATING)
        assert master.differences() == [f"{VALIDATING} manifests"]
        (warning,) = exposed_files.warnings(config)
        assert warning.startswith(f"{master.root / VALIDATING} is not protected: every user may write")
    finally:
        write(master.root / VALIDATING)
        (master.root / VALIDATING).chmod(0o755)
        eventually(lambda: not errors())


def test_a_policy_follows_its_file_and_survives_a_mistake(master: Master) -> None:
    master.load(VALIDATING, policy(), BINDING)
    write(master.root / VALIDATING, policy("true +"), BINDING)
    failure = f'automatic_reloads_total{{plugin="{VALIDATING}",status="failure"}}'
    eventually(lambda: failure in master.server._context.admission_manifests.metrics())
    assert master.differences() == [f"{VALIDATING} manifests"]
    with pytest.raises(StatusError, match=f"'{NAME}' denied request: failed expression: false"):
        master.create_binding()
    master.load(VALIDATING, policy("true"), BINDING)
    assert master.create_binding()["metadata"]["uid"]


def test_only_the_deletion_of_an_emptied_file_lifts_its_policy(master: Master) -> None:
    master.load(VALIDATING, policy(), BINDING)
    errors = master.server._context.admission_manifests.errors
    file = master.root / VALIDATING / "all.yaml"
    file.write_bytes(b"")
    eventually(lambda: "all.yaml has become empty" in "".join(errors()))
    with pytest.raises(StatusError, match="denied request"):
        master.create_binding()
    file.unlink()
    eventually(lambda: not errors() and not master.differences())
    assert master.create_binding()["metadata"]["uid"]


def test_the_status_fails_until_a_mistake_is_corrected(master: Master, monkeypatch: pytest.MonkeyPatch) -> None:
    admin = User("admin", groups=("system:masters",))
    monkeypatch.setattr(
        security_status, "find", lambda _, path: json.loads(master.server.gateway.call(admin, "GET", path)[2])
    )
    write(master.root / VALIDATING, policy("true +"))
    problem = eventually(
        lambda: first_finding(security_status.faults(security_status.status(master.config, []), host_ref("m")))
    )
    assert str(master.root / VALIDATING / "all.yaml") in problem.message
    master.load(VALIDATING)
    eventually(
        lambda: first_finding(security_status.faults(security_status.status(master.config, []), host_ref("m"))) is None
    )


def test_the_api_neither_shows_nor_binds_a_manifest(master: Master) -> None:
    master.load(VALIDATING, policy())
    master.create_binding(is_checked=False)
    assert master.create_binding()["metadata"]["uid"]
    assert master.server.local.list(GROUP, "v1", "validatingadmissionpolicies") == []


def test_mutating_policies_and_webhooks_apply(master: Master, tmp_path: Path) -> None:
    patch = {"expression": "[JSONPatch{op: 'add', path: '/metadata/labels/seen', value: 'yes'}]"}
    spec = MATCH | {"reinvocationPolicy": "Never", "mutations": [{"patchType": "JSONPatch", "jsonPatch": patch}]}
    kind = "MutatingAdmissionPolicy"
    master.load(kind, manifest(kind, spec=spec), manifest(f"{kind}Binding", spec={"policyName": NAME}))
    with serving(tmp_path) as webhook:
        master.load("ValidatingAdmissionWebhook", webhooks(webhook.on("/deny", deny("protected"))))
        with pytest.raises(StatusError, match="denied the request: protected"):
            master.create_binding()
    master.load("ValidatingAdmissionWebhook")
    assert master.create_binding()["metadata"]["labels"]["seen"] == "yes"


@pytest.mark.parametrize(
    ("objects", "problem"),
    [
        ([policy("1")], "must evaluate to bool"),
        ([policy(nope=1)], 'unknown field "spec.nope"'),
        ([policy(), policy()], "is given twice"),
        ([manifest(VALIDATING, "a")], "must end with .static.k8s.io"),
        ([manifest("MutatingAdmissionPolicy")], f"expected a {VALIDATING} or"),
        ([BINDING], f"lacks the policy {NAME}"),
        ([policy(paramKind={"apiVersion": "v1", "kind": "Secret"})], "spec.paramKind is not supported"),
        ([webhooks({"service": {"namespace": "a", "name": "b"}})], "clientConfig.service is not supported"),
    ],
)
def test_a_mistake_prevents_the_start(master: Master, tmp_path: Path, objects: list[dict], problem: str) -> None:
    write(tmp_path, *objects)
    plugin = "ValidatingAdmissionWebhook" if "webhooks" in objects[0] else VALIDATING
    with pytest.raises(OpenError, match=problem):
        AdmissionManifests(master.server.machinery, {plugin: {"staticManifestsDir": str(tmp_path)}}).start()


def test_a_missing_directory_is_rejected_with_its_line(tmp_path: Path) -> None:
    (tmp_path / "admission.yaml").write_text(EXAMPLE.replace("/etc/knarr/policies", str(tmp_path / "none")))
    with pytest.raises(KubeFileError, match=r"line 8: .* a directory on every master"):
        admission.read_file(str(tmp_path / "admission.yaml"))
