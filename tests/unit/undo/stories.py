"""A history that a test writes by hand, and the plan for one of its entries."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from knarr.client import resources
from knarr.client.history import Change, group_entries
from knarr.client.protocol import Object, Resource
from knarr.undo import UndoPlan
from knarr.undo.facts import Facts, Listed
from knarr.undo.objects import Key
from knarr.undo.planner import make_plan
from knarr.values import merged

START = datetime(2026, 1, 31, 10, tzinfo=UTC)
ENTRY = "aaaaaaaaaa"
LATER = "bbbbbbbbbb"
RESOURCES = {each.kind: each for each in vars(resources).values() if isinstance(each, Resource)}
RESOURCES["Database"] = Resource("example.com", "v1", "databases", "Database")


def new(kind: str, name: str, owner: Object | None = None, **fields: Any) -> Object:
    """An object in the namespace `shop`, whose uid is its kind and name."""
    resource = RESOURCES[kind]
    metadata: Object = {"name": name, "uid": f"{kind}-{name}"} | ({"namespace": "shop"} if resource.namespaced else {})
    if owner is not None:
        reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True}
        metadata["ownerReferences"] = [reference | {key: owner["metadata"][key] for key in ("name", "uid")}]
    return merged({"apiVersion": resource.api_version, "kind": kind, "metadata": metadata}, fields)


def with_uid(item: Object, uid: str = "another") -> Object:
    return merged(item, {"metadata": {"uid": uid}})


def terminating(item: Object) -> Object:
    return merged(item, {"metadata": {"deletionTimestamp": "2026-01-31T10:00:00Z"}})


def key_of(item: Object) -> Key:
    return Key.of(RESOURCES[item["kind"]], item["metadata"].get("namespace", ""), item["metadata"]["name"])


class Story:
    """`ann` writes the entry to undo, `bob` a later one, and `controller` and `undo` are what they say."""

    def __init__(self, *existing: Object) -> None:
        self.changes: list[Change] = []
        self.live: dict[Key, Object | None] = {key_of(each): each for each in existing}

    def write(self, user: str, before: Object | None, after: Object | None, **fields: Any) -> Story:
        key = key_of(before or after or {})
        is_deletion = after is None or "deletionTimestamp" in after["metadata"]
        change = Change(
            revision=len(self.changes) + 1,
            time=START + timedelta(seconds=len(self.changes)),
            entry={"ann": ENTRY, "bob": LATER}.get(user, "c" * 10),
            user=user,
            command=f"knarr undo {ENTRY}" if user == "undo" else "",
            verb="delete" if is_deletion else "update",
            category="controller" if user == "controller" else "edit",
            operation="create" if before is None else "delete" if after is None else "update",
            group=key.group,
            resource=key.plural,
            kind=key.kind,
            namespace=key.namespace,
            name=key.name,
            before=before,
            after=after,
        )
        self.changes.append(replace(change, **fields))
        self.live[key] = after
        return self

    def delete(self, user: str, *items: Object, **fields: Any) -> Story:
        for item in items:
            self.write(user, item, None, **fields)
        return self

    def delete_namespace(self, *contents: Object) -> Story:
        namespace = new("Namespace", "shop")
        self.write("ann", namespace, terminating(namespace))
        return self.delete("controller", *contents, terminating(namespace))

    def plan(self, **known: Any) -> UndoPlan:
        return make_plan(self.facts(**known))

    def facts(self, **known: Any) -> Facts:
        (entry,) = group_entries(each for each in reversed(self.changes) if each.entry == ENTRY)
        items = [each for each in self.live.values() if each is not None]
        facts = Facts(entry, live=dict(self.live), **known)
        facts.listed = [Listed(key_of(each), RESOURCES[each["kind"]], each) for each in items]
        facts.owner_keys = {each["metadata"]["uid"]: key_of(each) for each in items}
        facts.owner_keys |= {
            each.before["metadata"]["uid"]: key_of(each.before) for each in self.changes if each.before
        }
        facts.add_changes(self.changes)
        return facts


def check(plan: UndoPlan, *expected: str) -> None:
    """Each expected text is a part of one line of the plan, in order. Hints and fields need not be named."""
    lines = [" ".join(line.split()) for line in str(plan).splitlines()[1:] if not line.startswith(("  hint", "    "))]
    assert len(lines) == len(expected), plan
    assert all(part in line for part, line in zip(expected, lines, strict=True)), plan
