"""Reads Kubernetes' feature gates, and the fields that they guard, from its sources."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from knarr import codec
from knarr.kits.api_level import MINOR

from tools.gen_schema.build import openapi_name
from tools.gen_schema.gosource import markers, read_package
from tools.gen_schema.sources import PACKAGES, SourceError, Sources

_LIST = "test/compatibility_lifecycle/reference/versioned_feature_list.yaml"

# The gates of the fields whose `+featureGate` marker disagrees with Kubernetes' dropDisabled functions.
CORRECTIONS: dict[str, list[str]] = {
    "core.v1.Lifecycle.stopSignal": ["ContainerStopSignals"],  # no marker
    "core.v1.VolumeMountStatus.volumeStatus": ["ImageVolumeWithDigest"],  # the marker is on its only field
    "core.v1.VolumeStatus.image": [],
    "core.v1.ContainerStatus.stopSignal": [],  # Kubernetes keeps this field
    "core.v1.PodLogOptions.stream": [],  # a query parameter
    "core.v1.TypedObjectReference.namespace": [],  # a claim loses its whole dataSourceRef
    "core.v1.VolumeProjection.podCertificate": ["PodCertificateRequest"],  # the marker names no gate
    "storage.v1.CSIDriverSpec.storageCapacity": [],  # the field's gate was removed
}


class Gate(NamedTuple):
    is_on: bool
    stage: str


class DisabledField(NamedTuple):
    gate: str
    type: str
    field: str


def read_gates(sources: Sources) -> dict[str, Gate]:
    """The default state of each gate, by name."""
    gates = {}
    for gate in codec.yaml_load_all((sources.folder("k8s.io/kubernetes") / _LIST).read_bytes())[0]:
        if reached := [spec for spec in gate["versionedSpecs"] if _applies(spec)]:
            gates[gate["name"]] = Gate(reached[-1]["default"], reached[-1]["preRelease"])
    return gates


def _applies(spec: Mapping[str, str]) -> bool:
    """Whether a gate's spec applies to this release.

    By default, Kubernetes stays compatible with its previous release.
    """
    since, compatible = (int(spec.get(key, "1.0").split(".")[1]) for key in ("version", "minCompatibilityVersion"))
    return since <= MINOR and compatible < MINOR


def disabled_fields(sources: Sources, gates: Mapping[str, Gate]) -> list[DisabledField]:
    """The fields whose gate is off. Raises SourceError if a marker names an unknown gate."""
    guarded = sorted(_guarded_fields(sources))
    if unknown := [f"{each.gate} ({each.type}.{each.field})" for each in guarded if each.gate not in gates]:
        hint = "hint: correct these fields in tools/gen_gates/upstream.py"
        raise SourceError(f"unknown feature gates: {', '.join(unknown)}\n{hint}")
    return [each for each in guarded if not gates[each.gate].is_on]


def _guarded_fields(sources: Sources) -> Iterator[DisabledField]:
    # Alpha types occur only below a gated field, and the gated types of apimachinery are never stored.
    for package in (each for each in PACKAGES if "alpha" not in each and "apimachinery" not in each):
        for declared in read_package(package, sources.folder(package)).types.values():
            type_name = openapi_name(package, declared.name)
            for line in declared.fields or ():
                field = line.tags.get("json", "").partition(",")[0]
                marked = [name for names in markers(line.comment).get("featureGate", ()) for name in names.split(",")]
                for gate in CORRECTIONS.get(f"{type_name.removeprefix('io.k8s.api.')}.{field}", marked):
                    yield DisabledField(gate.strip(), type_name, field)
