"""How Helm 3 and 4 mark their objects, and the Secrets or ConfigMaps in which they record a release's revisions."""

from typing import Final, NamedTuple

from knarr.kits.objects import Object, annotations_of, labels_of, name_of, namespace_of

RECORD_PLURALS: Final = ("secrets", "configmaps")
RECORD_SELECTOR: Final = "owner=helm"
#: Helm does not upgrade or install a release while its newest record has one of these statuses.
LOCKING_STATUSES: Final = ("pending-install", "pending-upgrade", "pending-rollback", "uninstalling")


class HelmRelease(NamedTuple):
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


class Record(NamedTuple):
    """One revision of a release."""

    release: HelmRelease
    version: int
    status: str


def parse_record(item: Object | None) -> Record | None:
    """Helm's record in an object, or None. Only labels are read, because the history may lack a Secret's values."""
    labels = labels_of(item)
    name = labels.get("name", "")
    version = labels.get("version", "")
    if item is None or labels.get("owner") != "helm" or not version.isdecimal():
        return None
    if name_of(item) != f"sh.helm.release.v1.{name}.v{version}":
        return None
    return Record(HelmRelease(namespace_of(item), name), int(version), labels.get("status", ""))


def helm_release_of(item: Object | None) -> HelmRelease | None:
    """The release that an object belongs to. None for a hook, because a hook does not name its release."""
    annotations = annotations_of(item)
    name = annotations.get("meta.helm.sh/release-name")
    return HelmRelease(annotations.get("meta.helm.sh/release-namespace", ""), name) if name else None


def is_hook(item: Object | None) -> bool:
    return "helm.sh/hook" in annotations_of(item)
