"""Goal: the bootstrap policy is repaired at start, not replaced. Method: stored objects, and the expected writes."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from knarr import Cluster
from knarr.apiserver.bootstrap.objects import add_missing_entries, publish_client_ca

from tests.support.polling import DEADLINE_SECONDS

GET = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}
LIST = {"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}
OWN = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}


def role(*rules: dict[str, Any], **more: Any) -> dict[str, Any]:
    named = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
    return {**named, "metadata": {"name": "r"}, "rules": list(rules), **more}


def listed(found: dict[str, Any]) -> dict[str, Any]:
    """Like an item of a list, it does not name its own kind."""
    return {key: value for key, value in found.items() if key not in ("apiVersion", "kind")}


def test_what_is_lacking_is_added_to_what_is_there() -> None:
    mended = add_missing_entries(listed(role(OWN, GET)), role(GET, LIST))
    assert mended == role(OWN, GET, LIST)


def test_nothing_is_written_where_nothing_lacks() -> None:
    assert add_missing_entries(listed(role(OWN, GET)), role(GET)) is None


def test_an_aggregated_role_is_the_controller_s() -> None:
    assert add_missing_entries(listed(role()), role(GET, aggregationRule={"clusterRoleSelectors": []})) is None


def test_the_ca_of_clients_is_published_beside_what_others_have_added() -> None:
    local = Mock(**{"get.return_value": None})
    publish_client_ca(local, "ours\n")
    (created,) = local.create.call_args.args
    assert created["metadata"] == {"name": "extension-apiserver-authentication", "namespace": "kube-system"}
    assert created["data"] == {"client-ca-file": "ours\n"}
    local.get.return_value = created
    publish_client_ca(local, "ours\n")
    local.update.assert_not_called()
    local.get.return_value = created | {"data": {"client-ca-file": "theirs\n", "other": "x"}}
    publish_client_ca(local, "ours\n")
    assert local.update.call_args.args[0]["data"] == {"client-ca-file": "ours\ntheirs\n", "other": "x"}


@pytest.mark.parametrize(
    "target", ["configmaps/extension-apiserver-authentication", "clusterroles/system:node-bootstrapper"]
)
def test_the_server_starts_although_a_webhook_blocks_a_bootstrap_object(tmp_path: Path, target: str) -> None:
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": [target.split("/")[0]]}
    webhook = {"name": "down.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule]}
    webhook["clientConfig"] = {"service": {"namespace": "default", "name": "none"}}
    configuration = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    configuration |= {"metadata": {"name": "down"}, "webhooks": [webhook]}
    namespace = "kube-system" if target.startswith("configmaps") else None
    with Cluster(tmp_path, controllers=()) as cluster:
        cluster.client.delete(target, namespace=namespace)
        cluster.client.create(configuration)
    with Cluster(tmp_path, controllers=()) as cluster:
        cluster.client.delete(configuration)
        cluster.client.wait(target, "create", namespace=namespace, timeout=DEADLINE_SECONDS)


def test_the_front_proxy_is_added_to_the_config_map_of_an_earlier_release() -> None:
    local = Mock()
    local.get.return_value = {"data": {"client-ca-file": "ours\n", "requestheader-allowed-names": '["theirs"]'}}
    publish_client_ca(local, "ours\n", "proxy\n")
    assert local.update.call_args.args[0]["data"] == {
        "client-ca-file": "ours\n",
        "requestheader-client-ca-file": "proxy\n",
        "requestheader-allowed-names": '["theirs","front-proxy-client"]',
        "requestheader-username-headers": '["X-Remote-User"]',
        "requestheader-uid-headers": '["X-Remote-Uid"]',
        "requestheader-group-headers": '["X-Remote-Group"]',
        "requestheader-extra-headers-prefix": '["X-Remote-Extra-"]',
    }
