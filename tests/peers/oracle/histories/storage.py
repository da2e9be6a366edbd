"""Sequences in which claims, volumes, classes and their pods come and go in any order.

All volumes differ in size, so one of them fits a claim best. Which of several waiting claims gets a new volume is
chance. So either only one claim can take it, or the claims are alike.
"""

from abc import abstractmethod
from collections.abc import Iterator

from tests.peers.oracle.histories import manifests
from tests.peers.oracle.histories.author import Author, Move
from tests.peers.oracle.histories.stage import Step
from tests.peers.oracle.histories.state import CLAIM, OWN, VOLUME, Objects, claim_names, name_of, phase
from tests.peers.oracle.scenarios import Object

CLASS = "StorageClass"
MODES = (["ReadWriteOnce"], ["ReadWriteOnce"], ["ReadWriteOnce"], ["ReadWriteMany"], ["ReadWriteOnce", "ReadWriteMany"])


class Storage(Author):
    def moves(self) -> dict[Move, float]:
        return {
            self.delete_volume: 1,
            self.delete_claim: 1.5,
            self.delete_pod: 1.5,
            self.free_volume: 3,
            self.provision: 3,
        }

    @abstractmethod
    def is_contested(self, class_name: str, volume_name: str = "") -> bool: ...

    def unbound(self) -> list[Object]:
        return [claim for claim in self.objects.all(CLAIM) if phase(claim) != "Bound"]

    def size(self) -> int:
        return self.one(1, 2, 3) * 1024 + self.number()

    def delete_volume(self) -> Iterator[Step]:
        yield self.on_any("delete", VOLUME, self.existing(VOLUME))

    def delete_claim(self) -> Iterator[Step]:
        yield self.on_any("delete", CLAIM, self.existing(CLAIM))

    def delete_pod(self) -> Iterator[Step]:
        yield self.on_any("delete", "Pod", self.existing("Pod"))

    def free_volume(self) -> Iterator[Step]:
        """As an administrator does to use a retained volume again."""
        volumes = [
            volume
            for volume in self.existing(VOLUME)
            if phase(volume) in ("Released", "Failed")
            and "-made" not in name_of(volume)
            and not self.is_contested(volume["spec"]["storageClassName"], name_of(volume))
        ]
        yield self.on_any("patch", VOLUME, volumes, {"spec": {"claimRef": None}})


class Binding(Storage):
    """Claims and volumes of all shapes, also reserved for each other."""

    claims = ("c1", "c2", "c3", "c4")
    volumes = tuple(f"{OWN}-d{number}" for number in range(1, 6))
    classes = (f"{OWN}-x", f"{OWN}-x", f"{OWN}-x", f"{OWN}-y")

    def opening(self) -> Iterator[Step]:
        if self.chance(0.6):
            yield from self.toggle_class()

    def moves(self) -> dict[Move, float]:
        own = {self.add_claim: 5, self.add_volume: 6, self.toggle_class: 1.5, self.add_pod: 2, self.move_volume: 0.3}
        return super().moves() | own

    def is_contested(self, class_name: str, volume_name: str = "") -> bool:
        wanted = {self.objects.general(class_name), self.objects.general(volume_name)}
        asked = (claim["spec"].get("volumeName") or claim["spec"]["storageClassName"] for claim in self.unbound())
        return sum(self.objects.general(each) in wanted for each in asked) > 1

    def shape(self) -> Object:
        return {"accessModes": self.one(*MODES), "volumeMode": "Block" if self.chance(0.1) else "Filesystem"}

    def unreserved(self) -> list[str]:
        reserved = {volume["spec"].get("claimRef", {}).get("name") for volume in self.objects.all(VOLUME)}
        return [name for name in self.claims if name not in reserved]

    def add_claim(self) -> Iterator[Step]:
        name, spec = self.one(*self.claims), self.shape()
        if self.chance(0.2):
            spec["volumeName"] = self.one(*self.volumes)
        elif self.chance(0.1):
            spec["selector"] = {"matchLabels": {"fast": "yes"}}
        if not self.objects.get(CLAIM, name):
            yield [["create", CLAIM, name, manifests.claim(self.one(*self.classes), self.one(1, 1, 2, 3), **spec)]]

    def add_volume(self) -> Iterator[Step]:
        name, class_name, spec = self.one(*self.volumes), self.one(*self.classes), self.shape()
        spec["persistentVolumeReclaimPolicy"] = self.one("Retain", "Retain", "Delete")
        if self.chance(0.25) and self.unreserved():
            spec["claimRef"] = {"namespace": OWN, "name": self.one(*self.unreserved())}
        if not self.objects.get(VOLUME, name) and not self.is_contested(class_name, name):
            volume = manifests.volume(class_name, self.size(), self.one(None, f"{OWN}-a", f"{OWN}-b"), **spec)
            yield [["create", VOLUME, name, volume | {"metadata": {"labels": {"fast": self.one("yes", "no")}}}]]

    def move_volume(self) -> Iterator[Step]:
        if self.unreserved():
            patch = {"spec": {"claimRef": {"namespace": OWN, "name": self.one(*self.unreserved()), "uid": None}}}
            yield self.on_any(
                "patch", VOLUME, [each for each in self.existing(VOLUME) if phase(each) == "Bound"], patch
            )

    def toggle_class(self) -> Iterator[Step]:
        name = self.one(*self.classes)
        if not self.objects.get(CLASS, name):
            made = manifests.storage_class(self.one(manifests.STATIC, manifests.DRIVER), self.chance(0.5))
            yield [["create", CLASS, name, made]]
        elif not self.is_contested(name):
            yield [["delete", CLASS, name]]

    def add_pod(self) -> Iterator[Step]:
        name = self.one(*self.claims)
        claim = self.objects.get(CLAIM, name)
        if not self.objects.get("Pod", f"user-{name}") and (claim is None or claim["spec"]["volumeMode"] != "Block"):
            yield [["create", "Pod", f"user-{name}", manifests.pod(name)]]


class LocalVolumes(Storage):
    """Pods that are alike, with one or two claims each, wait for disks on three nodes."""

    nodes = "abc"
    class_name = f"{OWN}-x"

    def __init__(self, seed: int, objects: Objects) -> None:
        super().__init__(seed, objects)
        self.sizes = self.one((1,), (1,), (2,), (1, 1), (1, 2))
        self.provisioner = self.one(manifests.STATIC, manifests.STATIC, manifests.STATIC, manifests.DRIVER)

    def opening(self) -> Iterator[Step]:
        yield [["create", CLASS, self.class_name, manifests.storage_class(self.provisioner, waits=True)]]

    def moves(self) -> dict[Move, float]:
        own = {self.add_pod: 5, self.add_volume: 6, self.cordon: 0.7, self.delete_claim: 0, self.delete_pod: 0}
        return super().moves() | own | {self.retire_pod: 1.2}

    def is_contested(self, class_name: str, volume_name: str = "") -> bool:
        return (
            len({self.objects.label("Pod", pod) for pod in self.existing("Pod") if "nodeName" not in pod["spec"]}) > 1
        )

    def add_pod(self) -> Iterator[Step]:
        name = f"twin-{self.number()}"
        claims = {f"{name}-{letter}": size for letter, size in zip("pq", self.sizes, strict=False)}
        if len(self.objects.all("Pod")) < 5:
            step = [["create", CLAIM, each, manifests.claim(self.class_name, size)] for each, size in claims.items()]
            yield step
            yield [["create", "Pod", name, manifests.pod(*claims)]]

    def retire_pod(self) -> Iterator[Step]:
        yield from self.delete_pod()
        used = {name for pod in self.objects.all("Pod") for name in claim_names(pod)}
        yield [self.action("delete", CLAIM, claim) for claim in self.existing(CLAIM) if name_of(claim) not in used]

    def add_volume(self) -> Iterator[Step]:
        mode = "Block" if self.chance(0.1) else "Filesystem"
        volume = manifests.volume(self.class_name, self.size(), f"{OWN}-{self.one(*self.nodes)}", volumeMode=mode)
        if not self.is_contested(self.class_name):
            yield [["create", VOLUME, f"{OWN}-d{self.count}", volume]]
