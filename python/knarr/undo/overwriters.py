"""Finds the tools that manage an object, and would overwrite the result of an undo. Pure."""

from collections.abc import Sequence

from knarr.client.protocol import Object
from knarr.conventions.helm import HelmRelease, helm_release_of
from knarr.kits.objects import annotations_of, find_controller, labels_of, owners_of
from knarr.kits.text.wording import format_names
from knarr.undo.field_managers import manager_names
from knarr.undo.helm_releases import record_in
from knarr.undo.plan import Note, Step

_CHANGE_GIT = "make the same change in Git, or suspend it first"


def overwriter_warnings(steps: Sequence[Step]) -> list[Note]:
    """One warning for each release, application or controller."""
    recorded = {record.release for step in steps if (record := record_in(step))}
    objects: dict[Note, list[str]] = {}
    for step in steps:
        item = step.live or step.before
        if step.action in ("create", "update", "delete") and (
            tool := _managing_tool_warning(item, step.action, recorded)
        ):
            objects.setdefault(tool, []).append(str(step.key))
    return [Note(f"{tool.text}: {format_names(names, 3)}", tool.hint) for tool, names in objects.items()]


def _managing_tool_warning(item: Object, action: str, recorded: set[HelmRelease]) -> Note | None:
    """A warning about the tool that manages an object, if there is one.

    Flux and Argo CD are checked before Helm, because they may install a Helm chart themselves.
    recorded: the Helm releases that need no warning, because the undo also reverts their records.
    """
    labels, annotations, managers = labels_of(item), annotations_of(item), manager_names(item)
    is_ignored = (labels | annotations).get("kustomize.toolkit.fluxcd.io/reconcile") == "disabled"
    if (name := labels.get("kustomize.toolkit.fluxcd.io/name")) and not is_ignored:
        return Note(f"Flux's Kustomization {name} may overwrite the result within minutes", _CHANGE_GIT)
    if name := labels.get("helm.toolkit.fluxcd.io/name"):
        return Note(f"Flux's HelmRelease {name} may overwrite the result", _CHANGE_GIT)
    name = annotations.get("argocd.argoproj.io/tracking-id", "").partition(":")[0]
    if name or "argocd-controller" in managers or "argocd.argoproj.io/instance" in labels:
        name = name or labels.get("argocd.argoproj.io/instance") or labels.get("app.kubernetes.io/instance", "")
        tool = f"Argo CD's Application {name}" if name else "Argo CD"
        return Note(f"the next sync of {tool} may overwrite the result", "make the same change in Git")
    if (release := helm_release_of(item)) and release not in recorded:
        hint = "make the same change in its values"
        return Note(f"the next upgrade of the Helm release {release.name} may overwrite the result", hint)
    if "knarr-manifests" in managers:
        text = "the manifests directory may overwrite the result when its file changes or a master starts"
        return Note(text, "make the same change in that file")
    if action != "create" and (owner := find_controller(owners_of(item))):
        return Note(f"the controller of {owner.get('kind')} {owner.get('name')} may overwrite the result")
    return None
