"""Goal: image references and pull secrets are resolved as in Kubernetes. Method: tables of cases."""

import base64

import pytest
from knarr.agent.images.pull import credentials, default_policy, with_default_tag


@pytest.mark.parametrize(
    ("image", "tagged", "policy"),
    [
        ("busybox", "busybox:latest", "Always"),
        ("r.io:5000/a/b", "r.io:5000/a/b:latest", "Always"),
        ("a:1", "a:1", "IfNotPresent"),
        ("a@sha256:" + "0" * 64, "a@sha256:" + "0" * 64, "IfNotPresent"),
    ],
)
def test_image_references(image: str, tagged: str, policy: str) -> None:
    assert (with_default_tag(image), default_policy(image)) == (tagged, policy)


def test_a_bad_image_reference_is_refused() -> None:
    with pytest.raises(ValueError, match="couldn't parse image name"):
        with_default_tag("UPPER/Case:tag")


def test_pull_secrets_match_by_registry_and_path() -> None:
    text = (
        b'{"auths": {"r.io/a": {"auth": "dTpw"}, "r.io": {"username": "x", "password": "y"}, "o.io": {"auth": "eDp5"}}}'
    )
    secret = {"data": {".dockerconfigjson": base64.b64encode(text).decode()}}
    assert [each.login for each in credentials("r.io/a/b:1", [secret, None])] == [
        {"username": "u", "password": "p"},
        {"username": "x", "password": "y"},
    ]
