"""Goal: after the first server-side apply, its manager owns what client-side apply owned. Method: managedFields before
and after."""

from typing import Any

from knarr.kubectl.apply.managed_fields import field_union, transfer_ownership


def entry(manager: str, operation: str, fields: dict[str, Any], **more: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "manager": manager, "operation": operation, "fieldsV1": fields} | more


def test_fields_of_both_sets() -> None:
    assert field_union({"f:a": {}}, {"f:b": {}}) == {"f:a": {}, "f:b": {}}
    assert field_union({"f:a": {}}, {"f:a": {"f:b": {}}}) == {"f:a": {".": {}, "f:b": {}}}
    assert field_union({"f:a": {"f:b": {}}}, {"f:a": {"f:c": {}}}) == {"f:a": {"f:b": {}, "f:c": {}}}


def test_a_manager_that_has_applied_gets_the_others_fields() -> None:
    entries = [entry("new", "Apply", {"f:a": {}}), entry("old", "Update", {"f:b": {}}), entry("x", "Update", {})]
    assert transfer_ownership(entries, "old", "new") == [entry("new", "Apply", {"f:a": {}, "f:b": {}}), entries[2]]


def test_without_one_the_old_entry_is_renamed() -> None:
    entries = [entry("x", "Update", {}), entry("old", "Update", {"f:b": {}})]
    assert transfer_ownership(entries, "old", "new") == [entries[0], entry("new", "Apply", {"f:b": {}})]


def test_subresources_are_left_alone() -> None:
    entries = [entry("old", "Update", {"f:status": {}}, subresource="status")]
    assert transfer_ownership(entries, "old", "new") == entries
