"""Ensures that an undo does not leave permissions in place without their limits, such as quotas and policies. Pure.

These rules look only at the steps that remain in the plan, so they also work for a partial undo and for the undo of one
object:

- a step that grants rights waits until its namespace again has every limit that existed before the entry;
- a step that starts pods waits for the entry's NetworkPolicies, and for the labels of the Namespace;
- a step that removes a limit waits until the bindings under that limit are gone, if they were added by the entry or
  later;
- a step that brings back a binding waits while the bound role allows more than before the entry.
"""

import json
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from knarr.client import resources as kinds
from knarr.client.protocol import Object, Resource
from knarr.conventions.rbac_rules import uncovered_rules
from knarr.conventions.workload_kinds import POD_SPEC_PATHS
from knarr.kits.objects import annotations_of, at, labels_of
from knarr.kits.text.wording import format_names
from knarr.pods import selects
from knarr.undo.effects import Effect
from knarr.undo.facts import Facts
from knarr.undo.former_state import former_object, known_keys, present_object
from knarr.undo.needed_data import WORKLOADS, Dependents
from knarr.undo.objects import Key
from knarr.undo.plan import Note, Step, UndoPlan, undo_command
from knarr.undo.reversal import editable, merge_patch, reverse
from knarr.values import selector_text

BINDINGS: Final = (kinds.ROLE_BINDINGS, kinds.CLUSTER_ROLE_BINDINGS)
GRANTS: Final = (*BINDINGS, kinds.ROLES, kinds.CLUSTER_ROLES)
_POLICIES: Final = {  # by the kind of their bindings
    kinds.VALIDATING_ADMISSION_POLICY_BINDINGS: kinds.VALIDATING_ADMISSION_POLICIES,
    kinds.MUTATING_ADMISSION_POLICY_BINDINGS: kinds.MUTATING_ADMISSION_POLICIES,
}
LIMITS: Final = (
    kinds.RESOURCE_QUOTAS,
    kinds.LIMIT_RANGES,
    kinds.NETWORK_POLICIES,
    *_POLICIES.values(),
    *_POLICIES,
    kinds.VALIDATING_WEBHOOK_CONFIGURATIONS,
    kinds.MUTATING_WEBHOOK_CONFIGURATIONS,
)
#: The server enforces a Namespace's annotations and labels with these prefixes. Other labels can act as limits too,
#: because a policy may select namespaces by any label.
_ENFORCED: Final = ("knarr.dev/", "pod-security.kubernetes.io/", "scheduler.alpha.kubernetes.io/")
_NAME_LABEL: Final = "kubernetes.io/metadata.name"


class _MissingLimit(NamedTuple):
    """A limit that the steps do not bring back."""

    key: Key
    former: Object
    text: str
    cure: str  # the command that restores the limit
    is_own: bool  # The entry has removed the limit.


def limit_holds(facts: Facts, plan: UndoPlan) -> list[Note]:
    """A note for each step that has to wait."""
    if not known_keys(facts, *LIMITS, *GRANTS, kinds.NAMESPACES) or not plan.steps:
        return []
    return _LimitCheck(facts, plan).holds()


def step_widens(step: Step) -> bool:
    return step.action in ("create", "update") and _widens(step.key, step.live or None, step.body)


def _widens(key: Key, old: Object | None, new: Object | None) -> bool:
    """Whether a change to a role or a binding may give somebody a right."""
    if not key.is_a(*GRANTS) or new is None:
        return False
    if old is None or any(old.get(field) != new.get(field) for field in ("roleRef", "aggregationRule")):
        return True
    return any(each not in (old.get(field) or ()) for field in ("subjects", "rules") for each in new.get(field) or ())


def role_of(key: Key, binding: Object | None) -> tuple[Key, Resource]:
    name = at(binding, "roleRef", "name") or ""
    if at(binding, "roleRef", "kind") == "Role":
        return Key.of(kinds.ROLES, key.namespace, name), kinds.ROLES
    return Key.of(kinds.CLUSTER_ROLES, "", name), kinds.CLUSTER_ROLES


def granted_namespaces(effects: Iterable[Effect]) -> set[str]:
    """The namespaces in which an entry has given somebody a binding."""
    bindings = (each for each in effects if each.key.is_a(kinds.ROLE_BINDINGS))
    return {each.key.namespace for each in bindings if _widens(each.key, each.before, each.after)}


def is_limit(key: Key) -> bool:
    return key.is_a(*LIMITS, kinds.NAMESPACES)


class _LimitCheck:
    def __init__(self, facts: Facts, plan: UndoPlan) -> None:
        self._facts = facts
        self._steps = [step for step in plan.steps if step.action in ("create", "update", "delete")]
        self._last_steps = {step.key: step for step in self._steps}
        self._effects = {each.key: each for each in replace(facts, only=None).effects()}
        self._dependents: Dependents | None = None

    def holds(self) -> list[Note]:
        missing_limits = list(self._missing_limits())
        staying = {each.key: self._facts.entry.id for each in self._effects.values() if self._is_staying_binding(each)}
        staying |= self._later_bindings()
        notes = []
        for step in self._steps:
            if needed := [each for each in missing_limits if self._waits_for(step, each)]:
                text = f"{step.key} is held back, because it would lack {format_names([each.text for each in needed])}"
                cures = ", ".join(f"`{cure}`" for cure in dict.fromkeys(each.cure for each in needed))
                notes.append(Note(text, f"first run {cures}", step.key))
            elif bindings := [each for each in staying if self._removes_limit_of(step, each)]:
                text = f"{step.key} is held back, because it limits {format_names(list(map(str, bindings)))}"
                hint = f"first run `{undo_command(staying[bindings[0]], bindings[0])}`"
                notes.append(Note(text, hint, step.key))
            elif role := self._widened_role(step):
                text = f"{step.key} is held back, because {role} allows more than it did"
                hint = f"first take back the changes that `knarr history {role.arguments}` shows"
                notes.append(Note(text, hint, step.key))
        return notes

    def _after_steps(self, key: Key) -> Object | None:
        """An object as the steps leave it."""
        if (step := self._last_steps.get(key)) is not None:
            return None if step.action == "delete" else step.body
        namespace = self._last_steps.get(Key.of(kinds.NAMESPACES, "", key.namespace))
        return None if namespace and namespace.action == "delete" else present_object(self._facts, key)

    # Limits that do not come back

    def _missing_limits(self) -> Iterator[_MissingLimit]:
        for key in known_keys(self._facts, *LIMITS, kinds.NAMESPACES):
            former = former_object(self._facts, key)
            if former is not None and key not in self._last_steps:
                find = self._missing_namespace_labels if key.is_a(kinds.NAMESPACES) else self._missing_limit
                if missing := find(key, former):
                    yield missing

    def _missing_limit(self, key: Key, former: Object) -> _MissingLimit | None:
        facts, effect = self._facts, self._effects.get(key)
        live = present_object(facts, key)
        if live is None:
            deletion = facts.last_change(key, "delete")
            if key not in facts.live and not effect:
                return None
            entry = deletion.entry if deletion and not (effect and effect.deleted) else facts.entry.id
            cure = undo_command(entry, key, is_partial=self._is_in_other_namespace(key))
            return _MissingLimit(key, former, str(key), cure, effect is not None)
        if effect is None or self._is_undone(effect, live):
            return None  # Somebody has changed the limit since, and that decision stands.
        return _MissingLimit(key, former, f"the former settings of {key}", _patch_command(key, former, live), True)

    def _is_undone(self, effect: Effect, live: Object) -> bool:
        before = effect.before or {}
        if effect.is_edit:
            return _content(reverse(before, effect.after or {}, live).result) == _content(live)
        return _content(before) == _content(live) or self._facts.is_successor(effect.key, before)

    def _is_in_other_namespace(self, key: Key) -> bool:
        namespace = Key.of(kinds.NAMESPACES, "", key.namespace)
        former = former_object(self._facts, namespace)
        return bool(former and self._facts.live.get(namespace) and not self._facts.is_successor(namespace, former))

    def _missing_namespace_labels(self, key: Key, former: Object) -> _MissingLimit | None:
        effect, live = self._effects.get(key), present_object(self._facts, key)
        if live is None:  # A missing namespace needs no limits, because nothing can be created in it.
            return None
        is_replaced = not self._facts.is_successor(key, former)
        after = effect.after if effect and effect.is_edit else former
        metadata: Object = {}
        for field, read in (("labels", labels_of), ("annotations", annotations_of)):
            lacking = {}
            for name, value in read(former).items():
                is_enforced = name.startswith(_ENFORCED)
                if read(live).get(name) == value or name == _NAME_LABEL or not (is_enforced or field == "labels"):
                    continue
                if is_replaced or read(after).get(name) != value or (is_enforced and name not in read(live)):
                    lacking[name] = value
            metadata |= {field: lacking} if lacking else {}
        if not metadata:
            return None
        text = f"the former {' and '.join(metadata)} of {key}"
        is_own = is_replaced or effect is not None
        return _MissingLimit(key, former, text, _patch_command(key, {"metadata": metadata}, {}), is_own)

    def _waits_for(self, step: Step, missing: _MissingLimit) -> bool:
        if step.action == "delete" or not self._covers(missing.key, missing.former, step.key.namespace, missing.is_own):
            return False
        if step_widens(step):
            return True
        if step.action != "create" or not missing.is_own:
            return False
        if missing.key.is_a(kinds.NETWORK_POLICIES):
            selector = at(missing.former, "spec", "podSelector") or {}
            return any(selects(selector, labels) for labels in self._pod_labels(step))
        return missing.key.is_a(kinds.NAMESPACES) and bool(self._pod_labels(step))

    def _pod_labels(self, step: Step) -> list[dict[str, str]]:
        """The labels of the pods that a workload or an operator's object starts."""
        workloads = {step.key: step.body}
        if not step.key.is_a(*WORKLOADS):
            self._dependents = self._dependents or Dependents(self._facts)
            workloads = self._dependents.of(step.key, step.before) if step.key.is_custom else {}
        found = (item for key, item in workloads.items() if key.is_a(*WORKLOADS))
        return [labels_of(at(item, *POD_SPEC_PATHS[item["kind"]][:-1])) for item in found]

    def _covers(self, key: Key, limit: Object, namespace: str, is_own: bool) -> bool:
        """Whether a limit applies in a namespace. A cluster-wide limit counts only if the entry has changed it."""
        if not namespace:
            return is_own
        if key.namespace or key.is_a(kinds.NAMESPACES):
            return namespace == (key.namespace or key.name)
        selectors = list(self._namespace_selectors(key, limit))
        namespace_key = Key.of(kinds.NAMESPACES, "", namespace)
        states = (former_object(self._facts, namespace_key), self._facts.live.get(namespace_key))
        if not selectors or not any(states):
            return is_own
        return any(all(selects(each, labels_of(state)) for each in selectors) for state in states if state)

    def _namespace_selectors(self, key: Key, limit: Object) -> Iterator[Object]:
        policy: Object | None = limit
        for bindings, policies in _POLICIES.items():
            if key.is_a(bindings):
                policy_key = Key.of(policies, "", at(limit, "spec", "policyName") or "")
                created = self._effects.get(policy_key)
                policy = former_object(self._facts, policy_key) or (created.after if created else None)
        of_binding = at(limit, "spec", "matchResources", "namespaceSelector")
        yield from filter(selector_text, (of_binding, at(policy, "spec", "matchConstraints", "namespaceSelector")))

    # Bindings that remain after the undo

    def _is_staying_binding(self, effect: Effect) -> bool:
        """Whether the entry has given somebody a binding that the steps do not remove."""
        key = effect.key
        if not key.is_a(*BINDINGS) or not _widens(key, effect.before, effect.after):
            return False
        if key not in self._facts.live:  # The user may not read the binding, so assume that it remains.
            return True
        return self._keeps_added_subject(key, effect.before, effect.after)

    def _later_bindings(self) -> dict[Key, str]:
        """The bindings that were added while the entry's limits applied.

        Their authors may have used rights that the entry granted. Each binding maps to the id of the later entry that
        added it.
        """
        namespaces = granted_namespaces(self._effects.values())
        return {
            key: change.entry
            for key in known_keys(self._facts, kinds.ROLE_BINDINGS)
            if key.namespace in namespaces
            for change in self._facts.others_changes(key)
            if self._keeps_added_subject(key, change.before, change.after)
        }

    def _keeps_added_subject(self, key: Key, old: Object | None, new: Object | None) -> bool:
        before, after, result = (at(each, "subjects") or () for each in (old, new, self._after_steps(key)))
        return any(each in result and each not in before for each in after)

    def _removes_limit_of(self, step: Step, binding: Key) -> bool:
        if not is_limit(step.key) or step.action == "create":
            return False
        if step.key.is_a(kinds.NAMESPACES) and step.action == "delete":
            return False
        return self._covers(step.key, step.live, binding.namespace, True)

    # Roles that allow more than before

    def _widened_role(self, step: Step) -> Key | None:
        if not step.key.is_a(*BINDINGS) or not step_widens(step):
            return None
        role, _ = role_of(step.key, step.body)
        former, result = former_object(self._facts, role), self._after_steps(role)
        if at(result, "aggregationRule"):  # Compare the aggregationRule, because a controller fills in the rules.
            return None if at(former, "aggregationRule") == at(result, "aggregationRule") else role
        return role if uncovered_rules(at(former, "rules") or (), at(result, "rules") or ()) else None


def _content(item: Object) -> Object:
    return {name: value for name, value in editable(item).items() if name != "metadata"}


def _patch_command(key: Key, wanted: Object, live: Object) -> str:
    """The command that patches an object to `wanted`.

    live: the object's current state. If it is empty, `wanted` is used as the patch.
    """
    patch = merge_patch(_content(live), _content(wanted)) if live else wanted
    text = json.dumps(patch, separators=(",", ":"))
    return f"knarr patch {key.arguments} --type=merge -p {shlex.quote(text)}"
