"""Goal: after every single write, no volume has two claims, and nothing with the policy Retain is deleted.

Method: the storage controllers run at the same time on views that lag, and some writes fail. Meanwhile claims, volumes,
classes and nodes come and go in an order that a seed chooses, and the test also acts as the scheduler. A controller
whose writes have lost their revisions shows that each property can fail.
"""

from collections import Counter
from dataclasses import replace
from datetime import datetime

import pytest
from knarr.client.protocol import Object, Resource
from knarr.client.resources import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from knarr.controllers.runtime.declare import Controller, Views
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.storage import local_path, persistentvolume_binder, pv_protection, pvc_protection
from knarr.controllers.storage._rows import BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE

from tests.unit.controllers.lagging import Lagging, Written

CONTROLLERS = [each.CONTROLLER for each in (persistentvolume_binder, local_path, pv_protection, pvc_protection)]
CLASSES = {"local": local_path.NAME, "kept": local_path.NAME, "by-hand": "kubernetes.io/no-provisioner"}
CLAIM_NAMES, VOLUME_NAMES = ("c0", "c1", "c2", "c3", "c4", "c5"), ("v0", "v1", "v2", "v3", "v4")
POLICY = "persistentVolumeReclaimPolicy"
SEEDS = range(25)
ACTIONS = 50


class History:
    def __init__(self, seed: int, controllers: list[Controller]) -> None:
        self.w = Lagging(*controllers, seed=seed, check=self.check, failures=0.03)
        self.rng = self.w.rng
        self.doomed: set[str] = set()  # the volumes whose policy was Delete when their provisioner last checked it

    def run(self) -> None:
        self.toggle_node()
        for name in CLASSES:
            self.toggle_class(name)
            self.create_volume()
        self.w.run(self.rng.choice((0, 200, 200)))
        weights = {
            self.create_claims: 4, self.create_volume: 5, self.schedule: 5, self.delete_claim: 6, self.delete_volume: 2,
            self.retain: 1, self.free: 2, self.toggle_class: 0.5, self.toggle_node: 0.2,
        }  # fmt: skip
        for action in self.rng.choices(list(weights), list(weights.values()), k=ACTIONS):
            action()
            for _ in range(self.rng.choice((0, 1, 5, 20))):
                self.w.run(4)
                self.rescue()
        self.w.failures = 0
        self.w.settle()
        self.check_settled()

    def check(self, written: Written) -> None:
        bound = [
            each
            for each in self.w.of(PERSISTENT_VOLUME_CLAIMS)
            if BIND_COMPLETED in each["metadata"].get("annotations", {})
        ]
        assert max(Counter(each["spec"]["volumeName"] for each in bound).values(), default=0) <= 1, "two claims"
        for claim in bound:
            volume = self.w.objects.get((PERSISTENT_VOLUMES, "", claim["spec"]["volumeName"]))
            assert volume is None or claim_uid(volume) == claim["metadata"]["uid"], "two claims"
        write = written.write
        policies = {each["metadata"]["name"]: each["spec"][POLICY] for each in written.before(PERSISTENT_VOLUMES)}
        if write.resource == PERSISTENT_VOLUMES and write.verb == "delete":
            assert policies.get(write.name) != "Retain", "a retained volume is deleted"
        elif write.resource == PERSISTENT_VOLUMES and write.body == {}:
            self.doomed = self.doomed | {write.name} if policies[write.name] == "Delete" else self.doomed - {write.name}
        elif write.subresource.endswith("/remove"):
            # No API can make the check and the removal one step, so a Retain between them comes too late.
            name = write.subresource.split("/")[2]
            assert name in self.doomed, "a retained folder is deleted"
            assert all(claim["spec"]["volumeName"] != name for claim in bound), "a claim's folder is deleted"

    def check_settled(self) -> None:
        """No change has failed to wake its key, and nothing that was deleted is stuck."""
        for item in (*self.w.of(PERSISTENT_VOLUME_CLAIMS), *self.w.of(PERSISTENT_VOLUMES)):
            meta = item["metadata"]
            for controller in self.w.controllers:
                assert not self.w.plan(controller, f"{meta.get('namespace', '')}/{meta['name']}").writes
            assert "deletionTimestamp" not in meta or (item["status"]["phase"] == "Bound" and "namespace" not in meta)

    def create_claims(self) -> None:
        """Two that are alike, so that they compete."""
        spec = self.shape(None, "", "", "", *CLASSES) | {"resources": {"requests": self.size("1Gi")}}
        if self.rng.random() < 0.1:
            spec["volumeName"] = self.rng.choice(VOLUME_NAMES)
        for name in self.rng.sample(CLAIM_NAMES, 2):
            self.create(
                PERSISTENT_VOLUME_CLAIMS,
                {"namespace": "a", "name": name, "finalizers": [pvc_protection.FINALIZER]},
                spec,
            )

    def create_volume(self) -> None:
        spec = self.shape("", "", "", "by-hand", "local") | {"capacity": self.size("2Gi")}
        spec[POLICY] = self.rng.choice(("Retain", "Delete"))
        if self.rng.random() < 0.25:
            spec["claimRef"] = {"namespace": "a", "name": self.rng.choice(CLAIM_NAMES)}
        self.create(
            PERSISTENT_VOLUMES, {"name": self.rng.choice(VOLUME_NAMES), "finalizers": [pv_protection.FINALIZER]}, spec
        )

    def schedule(self) -> None:
        """Like a scheduler whose own views lag, it may reserve a second volume, or one for a claim that is bound."""
        for claim in self.w.of(PERSISTENT_VOLUME_CLAIMS):
            volume = self.any(PERSISTENT_VOLUMES)
            if volume is not None and "claimRef" not in volume["spec"] and self.rng.random() < 0.2:
                spec = {"claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}}
                self.patch(
                    PERSISTENT_VOLUMES, volume, metadata={"annotations": {BOUND_BY_CONTROLLER: "yes"}}, spec=spec
                )
            elif claim["spec"].get("storageClassName"):
                self.patch(PERSISTENT_VOLUME_CLAIMS, claim, metadata={"annotations": {SELECTED_NODE: "n1"}})

    def delete_claim(self) -> None:
        if (claim := self.any(PERSISTENT_VOLUME_CLAIMS)) is not None:
            self.w.end(claim, PERSISTENT_VOLUME_CLAIMS)

    def delete_volume(self) -> None:
        if (volume := self.any(PERSISTENT_VOLUMES)) is not None:
            self.w.end(volume, PERSISTENT_VOLUMES)

    def retain(self) -> None:
        if (volume := self.any(PERSISTENT_VOLUMES)) is not None:
            self.patch(PERSISTENT_VOLUMES, volume, spec={POLICY: "Retain"})

    def rescue(self) -> None:
        """An administrator who has deleted a claim by mistake races with the provisioner."""
        for volume in self.w.of(PERSISTENT_VOLUMES):
            if volume.get("status", {}).get("phase") == "Released" and self.rng.random() < 0.3:
                self.patch(PERSISTENT_VOLUMES, volume, spec={POLICY: "Retain"})

    def free(self) -> None:
        """An administrator offers a retained volume to other claims, or to the next one of the same name."""
        for volume in self.w.of(PERSISTENT_VOLUMES):
            is_kept = volume["spec"][POLICY] == "Retain" and volume["metadata"]["name"] not in self.doomed
            is_claimed = any(
                claim_uid(volume) == claim["metadata"]["uid"] for claim in self.w.of(PERSISTENT_VOLUME_CLAIMS)
            )
            if is_kept and claim_uid(volume) and not is_claimed and volume["status"]["phase"] == "Released":
                self.patch(PERSISTENT_VOLUMES, volume, spec={"claimRef": self.rng.choice((None, {"uid": None}))})

    def toggle_class(self, name: str = "") -> None:
        name = name or self.rng.choice(list(CLASSES))
        annotations = {"storageclass.kubernetes.io/is-default-class": str(name == "local").lower()}
        fields = {
            "volumeBindingMode": "WaitForFirstConsumer",
            "reclaimPolicy": "Retain" if name == "kept" else "Delete",
        }
        metadata = {"name": name, "annotations": annotations}
        self.toggle(STORAGE_CLASSES, {"metadata": metadata, "provisioner": CLASSES[name], **fields})

    def toggle_node(self) -> None:
        metadata = {"name": "n1", "annotations": {"knarr.dev/volumes": "/v"}}
        self.toggle(NODES, {"metadata": metadata, "status": {"daemonEndpoints": {"kubeletEndpoint": {"Port": 1}}}})

    def toggle(self, resource: Resource, item: Object) -> None:
        if (resource, "", item["metadata"]["name"]) in self.w.objects:
            self.w.remove(resource, "", item["metadata"]["name"])
        else:
            self.w.put(resource, item)

    def create(self, resource: Resource, metadata: Object, spec: Object) -> None:
        if (resource, metadata.get("namespace", ""), metadata["name"]) not in self.w.objects:
            self.w.put(resource, {"metadata": metadata, "spec": spec, "status": {"phase": "Pending"}})

    def patch(self, resource: Resource, item: Object, **body: Object) -> None:
        self.w.write(Write("patch", resource, item["metadata"].get("namespace", ""), item["metadata"]["name"], body))

    def any(self, resource: Resource) -> Object | None:
        return self.rng.choice(self.w.of(resource) or [None])

    def shape(self, *classes: str | None) -> Object:
        return {"accessModes": ["ReadWriteOnce"], "storageClassName": self.rng.choice(classes)}

    def size(self, usual: str) -> dict[str, str]:
        return {"storage": self.rng.choice((usual, usual, "1Gi", "2Gi"))}


def claim_uid(volume: Object) -> str:
    return volume["spec"].get("claimRef", {}).get("uid", "")


def without_revisions(controller: Controller) -> Controller:
    def reconcile(views: Views, key: str, now: datetime) -> Plan:
        plan = controller.reconcile(views, key, now)
        assert isinstance(plan, Plan)
        plan.writes = [
            replace(write, revision=0) if write.resource == PERSISTENT_VOLUMES else write for write in plan.writes
        ]
        return plan

    return replace(controller, reconcile=reconcile)


@pytest.mark.parametrize("seed", SEEDS)
def test_no_volume_has_two_claims_and_nothing_retained_is_deleted(seed: int) -> None:
    History(seed, CONTROLLERS).run()


@pytest.mark.parametrize(
    ("faulty", "violation"), [("persistentvolume-binder", "two claims"), ("local-path", "retained")]
)
def test_each_property_fails_if_a_controller_trusts_its_view(faulty: str, violation: str) -> None:
    controllers = [without_revisions(each) if each.name == faulty else each for each in CONTROLLERS]
    with pytest.raises(AssertionError, match=violation):
        for seed in range(300):  # it takes about ten
            History(seed, controllers).run()
