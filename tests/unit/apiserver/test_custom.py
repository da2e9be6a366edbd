"""Goal: definitions get the names that are free, and their kinds are those of Kubernetes. Laws: the conditions settle
after one step, and no two definitions of a group ever have the same name."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.apiserver import discovery
from knarr.apiserver.crds import custom_kinds
from knarr.apiserver.crds.definitions import schema_of
from knarr.apiserver.openapi.documents import Documents
from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.errors import StatusError
from knarr.kits.crypto.certificates import PEM

NOW = "2026-01-01T00:00:00Z"
NO_CONFLICTS = {
    "type": "NamesAccepted",
    "status": "True",
    "lastTransitionTime": NOW,
    "reason": "NoConflicts",
    "message": "no conflicts found",
}


def definition(
    plural: str = "boats", kind: str = "Boat", short: tuple[str, ...] = (), **version: Any
) -> dict[str, Any]:
    names = {"plural": plural, "singular": kind.lower(), "kind": kind, "listKind": f"{kind}List"}
    if short:
        names["shortNames"] = list(short)  # type: ignore[assignment]
    one = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}} | version
    return {
        "metadata": {"name": f"{plural}.sea.example"},
        "spec": {"group": "sea.example", "scope": "Namespaced", "names": names, "versions": [one]},
        "status": {"conditions": None, "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": ["v1"]},
    }


def settled(given: dict[str, Any], others: list[custom_kinds.AcceptedNames]) -> dict[str, Any]:
    status = custom_kinds.desired_status(given, others, NOW)
    assert status is not None
    return given | {"status": given["status"] | status}


def test_free_names_are_accepted() -> None:
    made = settled(definition(short=("bo",)), [])
    assert made["status"]["acceptedNames"] == made["spec"]["names"]
    assert made["status"]["conditions"] == [
        NO_CONFLICTS,
        NO_CONFLICTS
        | {
            "type": "Established",
            "reason": "InitialNamesAccepted",
            "message": "the initial names have been accepted",
        },
    ]


def test_taken_names_are_shown() -> None:
    first = settled(definition(short=("bo",)), [])
    second = settled(definition("ships", "Boat", ("bo", "sh")), [custom_kinds.accepted_names(first)])
    accepted, established = second["status"]["conditions"]
    assert (accepted["status"], accepted["reason"]) == ("False", "ListKindConflict")
    assert accepted["message"] == '"BoatList" is already in use'
    assert (established["status"], established["reason"]) == ("False", "NotAccepted")
    assert second["status"]["acceptedNames"] == {"plural": "ships"}
    # another group's names are its own
    elsewhere = custom_kinds.accepted_names(first)._replace(group="river.example")
    assert settled(definition("ships", "Boat", ("bo",)), [elsewhere])["status"]["conditions"][0]["status"] == "True"


names = st.sampled_from(["a", "b", "c"])


@given(
    st.lists(
        st.tuples(names, names, st.lists(names, max_size=2, unique=True)), max_size=4, unique_by=lambda each: each[0]
    )
)
def test_a_name_has_one_owner(wanted: list[tuple[str, str, list[str]]]) -> None:
    made: list[dict[str, Any]] = []
    for plural, kind, short in wanted:
        one = settled(
            definition(plural, kind.upper(), tuple(short)), [custom_kinds.accepted_names(each) for each in made]
        )
        assert custom_kinds.desired_status(one, [custom_kinds.accepted_names(each) for each in made], "later") is None
        made.append(one)
    owners: dict[str, set[str]] = {}
    for one in made:
        accepted = one["status"]["acceptedNames"]
        for name in (
            accepted.get("plural"),
            accepted.get("singular"),
            accepted.get("kind"),
            *accepted.get("shortNames", ()),
        ):
            if name:
                owners.setdefault(name, set()).add(one["metadata"]["name"])
    assert all(len(each) == 1 for each in owners.values())


@pytest.mark.parametrize(
    "versions,warning",
    [
        ([{"name": "v1", "deprecated": True}], "sea.example/v1 Boat is deprecated"),
        (
            [{"name": "v1beta1", "deprecated": True}, {"name": "v1"}, {"name": "v2"}],
            "sea.example/v1beta1 Boat is deprecated; use sea.example/v2 Boat",
        ),
        ([{"name": "v1", "deprecated": True, "deprecationWarning": "gone soon"}], "gone soon"),
        ([{"name": "v1"}], ""),
    ],
)
def test_deprecated_versions_warn(versions: list[dict[str, Any]], warning: str) -> None:
    spec = definition()["spec"] | {"versions": [{"served": True} | each for each in versions]}
    assert custom_kinds.deprecation_warning(spec, spec["versions"][0]) == warning


def test_a_definition_becomes_a_kind_for_each_version() -> None:
    given = settled(definition(subresources={"status": {}}), [])
    (kind,) = custom_kinds.kinds_from_crd(given)
    document = kind.document()
    assert (document["group"], document["version"], document["plural"]) == ("sea.example", "v1", "boats")
    assert [each["name"] for each in document["columns"]] == ["Name", "Age"]
    assert [each["name"] for each in document["subresources"]] == ["status"]
    assert document["custom"] == {"schema": {"type": "object"}, "stored": True, "served": True}


def test_a_webhook_converts_the_kind() -> None:
    given = settled(definition(), [])
    webhook = {"clientConfig": {"url": "https://webhook.example"}, "conversionReviewVersions": ["v1"]}
    given["spec"]["conversion"] = {"strategy": "Webhook", "webhook": webhook}
    assert custom_kinds.kinds_from_crd(given)[0].document()["custom"]["webhook"] == webhook


def test_a_definition_with_a_broken_certificate_is_not_established(tmp_path: Path) -> None:
    given = definition()
    sound = ensure_authority(tmp_path)[0].public_bytes(PEM)
    broken = b"-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n"
    for bundle, reason in [
        (b"", "InitialNamesAccepted"),
        (sound, "InitialNamesAccepted"),
        (broken + sound, "InitialNamesAccepted"),
        (broken, "InvalidCABundle"),
        (b"CA", "InvalidCABundle"),
    ]:
        client = {"url": "https://webhook.example", "caBundle": base64.b64encode(bundle).decode()}
        given["spec"]["conversion"] = {"strategy": "Webhook", "webhook": {"clientConfig": client}}
        assert settled(given, [])["status"]["conditions"][1]["reason"] == reason


def test_openapi_is_built_although_a_definition_has_just_been_deleted() -> None:
    class WithoutDefinitions:
        def request(self, *_, **__):
            raise StatusError("gone", code=404, reason="NotFound")

    kind = custom_kinds.kinds_from_crd(settled(definition(), []))[0].document()
    assert (
        b'"example.sea.v1.Boat"' in Documents([kind], schema_of=lambda each: schema_of(WithoutDefinitions(), each)).v2
    )


def test_all_versions_show_the_hash_of_the_stored_one() -> None:
    given = definition()
    given["spec"]["versions"].append(given["spec"]["versions"][0] | {"name": "v2", "storage": False})
    kinds = [kind.document() for kind in custom_kinds.kinds_from_crd(settled(given, []))]
    [resource] = discovery.api_resource_list(kinds, "sea.example", "v2")["resources"]
    assert resource["storageVersionHash"] == discovery.storage_version_hash("sea.example", "v1", "Boat")


def test_only_openapi_v3_has_defaults() -> None:
    field = {"type": "integer", "default": 1}
    kinds = [kind.document() for kind in custom_kinds.kinds_from_crd(settled(definition(), []))]
    documents = Documents(kinds, schema_of=lambda _: {"type": "object", "properties": {"default": field}})
    v2 = json.loads(documents.v2)["definitions"]
    v3 = json.loads(documents.v3("apis/sea.example/v1"))["components"]["schemas"]
    assert [each["example.sea.v1.Boat"]["properties"]["default"] for each in (v2, v3)] == [{"type": "integer"}, field]
