"""Goal: another user cannot make an undo do something else than its entry. Method: hand-written histories."""

from dataclasses import replace
from typing import Any

import pytest
from knarr.client.history import Entry, group_entries
from knarr.undo import UndoFailed
from knarr.undo.choice import single_entry
from knarr.undo.facts import Facts

from tests.unit.undo.stories import ENTRY, Story, check, key_of, new

OWNER = new("ConfigMap", "owner")
QUOTA = new("ResourceQuota", "quota")
FLAGS = new("ConfigMap", "flags")


def binding(**metadata: str) -> Any:
    return new("RoleBinding", "access", OWNER, metadata=metadata)


def test_a_dependent_that_is_older_than_the_end_of_its_owner_comes_back() -> None:
    dependent = binding(creationTimestamp="2026-01-31T10:00:01Z")
    story = Story().delete("ann", FLAGS).write("bob", None, dependent).delete("ann", OWNER)
    check(story.delete("controller", dependent).plan(), "create ConfigMap", "create ConfigMap", "create RoleBinding")


@pytest.mark.parametrize(
    ("item", "is_creation_known"),
    [(binding(), True), (binding(creationTimestamp="2026-01-31T11:00:00Z"), False), (binding(namespace="lab"), False)],
)
def test_an_object_that_only_names_the_deleted_one_as_its_owner_stays_deleted(
    item: Any, is_creation_known: bool
) -> None:
    story = Story().delete("ann", OWNER)
    if is_creation_known:
        story.write("bob", None, item)
    check(story.delete("controller", item).plan(), "create ConfigMap shop/owner")


def entries_with_one_id() -> list[Entry]:
    """Bob's, and then Ann's. Both have changed the flags, and only Ann the quota."""
    story = Story().write("ann", None, QUOTA).write("ann", None, FLAGS).write("bob", FLAGS, FLAGS)
    return group_entries(replace(each, entry=ENTRY) for each in reversed(story.changes))


@pytest.mark.parametrize("only", [None, key_of(FLAGS), key_of(OWNER)])
def test_an_id_that_two_users_share_is_refused(only: Any) -> None:
    with pytest.raises(UndoFailed, match=r"entries of several users: ann.*bob"):
        single_entry(entries_with_one_id(), "", only)


def test_the_user_or_an_object_chooses_among_entries_with_one_id() -> None:
    bobs, anns = entries = entries_with_one_id()
    assert single_entry(entries, "bob", None) is bobs
    assert single_entry(entries, "", key_of(QUOTA)) is anns


def test_a_change_with_the_id_of_the_entry_is_still_that_of_another_user() -> None:
    bobs, anns = entries_with_one_id()
    facts = Facts(anns)
    facts.add_changes([*anns.changes, *bobs.changes])
    assert facts.others_changes(key_of(FLAGS)) == list(bobs.changes)
