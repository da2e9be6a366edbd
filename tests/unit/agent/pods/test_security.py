"""Goal: security contexts are merged and enforced as in Kubernetes. Method: tables of cases."""

from typing import Any

import pytest
from knarr.agent.pods.env import ConfigError
from knarr.agent.pods.security import container_security
from knarr.agent.runtime import Image

from tests.unit.agent.samples import make


@pytest.mark.parametrize(
    ("pod_context", "own", "image", "message"),
    [
        ({"runAsNonRoot": True}, {}, Image("i", uid=0), "image will run as root"),
        ({"runAsNonRoot": True}, {}, Image("i", username="me"), "non-numeric user"),
        ({"runAsNonRoot": True, "runAsUser": 0}, {}, None, "breaks non-root policy"),
        ({"runAsNonRoot": True}, {"runAsUser": 5}, Image("i", uid=0), ""),
        ({"runAsNonRoot": True}, {"runAsNonRoot": False}, Image("i", uid=0), ""),
    ],
)
def test_run_as_non_root(pod_context: dict[str, Any], own: dict[str, Any], image: Image | None, message: str) -> None:
    subject = make({"securityContext": own}, securityContext=pod_context)
    if message:
        with pytest.raises(ConfigError, match=message):
            container_security(subject, subject["spec"]["containers"][0], image)
    else:
        container_security(subject, subject["spec"]["containers"][0], image)


def test_an_annotation_replaces_the_images_user_but_escapes_no_rule() -> None:
    def security(context):
        subject = make({"securityContext": context})
        subject["metadata"]["annotations"] = {"knarr.dev/user-name": "root"}
        made = container_security(subject, subject["spec"]["containers"][0], Image("i", uid=5))
        return made.user, made.username

    assert security({}) == (None, "root")
    assert security({"runAsUser": 7}) == (7, "")
    with pytest.raises(ConfigError, match="non-numeric user"):
        security({"runAsNonRoot": True})


def test_security_contexts_are_merged() -> None:
    own = {"capabilities": {"add": ["NET_ADMIN"]}, "allowPrivilegeEscalation": False, "runAsUser": 7}
    shared = {"runAsUser": 5, "runAsGroup": 6, "fsGroup": 9, "supplementalGroups": [8]}
    subject = make({"securityContext": own}, securityContext=shared)
    made = container_security(subject, subject["spec"]["containers"][0], None)
    assert (made.user, made.group, made.supplemental_groups) == (7, 6, (9, 8))
    assert made.no_new_privs and made.add_capabilities == ("NET_ADMIN",) and made.masked_paths
