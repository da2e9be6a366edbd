"""A `World` with the workloads' controllers, timers, and a kubelet on which the image `bad` never gets ready."""

import copy
from datetime import timedelta

from knarr.client.resources import CONFIG_MAPS, DEPLOYMENTS, NODES, PODS, REPLICA_SETS
from knarr.controllers import load
from knarr.controllers.runtime.declare import bind_views, subscribe
from knarr.conventions.rollouts import RESTART_ON_CHANGE

from tests.unit.controllers.support import Refused, World, _merged, make_ready

CONTROLLERS = load(["deployment", "replicaset", "statefulset", "daemonset", "restart_on_change", "rollback"])
DEADLINE = 100


class RolloutWorld(World):
    def __init__(self):
        super().__init__(*CONTROLLERS)
        self.timers = {}
        self.reads = []
        self.is_broken = False  # whether no new pod gets ready
        self.put(NODES, {"metadata": {"name": "n1"}})

    def step(self, controller, key, fails=None):
        plan = super().step(controller, key, fails)
        if plan.requeue_after is not None:
            due = self.now + timedelta(seconds=plan.requeue_after)
            self.timers[controller, key] = min(due, self.timers.get((controller, key), due))
        return plan

    def respond(self, question):
        self.reads.append(question.path)
        return super().respond(question)

    def write(self, write):
        if write.patch_type != "json":
            return super().write(write)
        item = copy.deepcopy(self.objects[write.resource, write.namespace, write.name])
        if item["metadata"]["resourceVersion"] != str(write.revision):
            raise Refused("conflict")
        for step in write.body:
            _, part, name = step["path"].split("/")
            item[part][name] = step["value"]
        return self.put(write.resource, item)

    def of(self, resource):
        """Hides the pods that must not start from `make_ready`."""
        return [each for each in super().of(resource) if resource != PODS or not self._is_stuck(each)]

    def _is_stuck(self, pod):
        is_bad = self.is_broken or pod["spec"]["containers"][0]["image"] == "bad"
        return is_bad and "deletionTimestamp" not in pod["metadata"] and not pod.get("status")

    def run(self, seconds=30):
        end = self.now + timedelta(seconds=seconds)
        while True:
            self.settle()
            make_ready(self)
            if self.told_any():
                continue
            if not self.timers or min(self.timers.values()) > end:
                self.now = max(self.now, end)
                return
            due = min(self.timers, key=self.timers.get)
            self.now = max(self.now, self.timers.pop(due))
            self.look_again(*due)

    def restart_controllers(self):
        """They forget everything, and all objects count as changed."""
        self.timers.clear()
        self.views = {each.name: bind_views(each, self.sources) for each in CONTROLLERS}
        self.subscriptions = [(each, *entry) for each in CONTROLLERS for entry in subscribe(each, self.sources)]

    def web(self, resource=DEPLOYMENTS):
        return self.objects[resource, "n", "web"]

    def edit(self, patch, resource=DEPLOYMENTS):
        """A merge patch. As on a server, a Deployment's annotations count for its generation."""
        item = self.put(resource, _merged(self.web(resource), patch, strategic=False))
        if resource == DEPLOYMENTS and "spec" not in patch:
            self.put(
                resource, item | {"metadata": item["metadata"] | {"generation": item["metadata"]["generation"] + 1}}
            )

    def set_image(self, image, resource=DEPLOYMENTS, **patch):
        containers = [self.web(resource)["spec"]["template"]["spec"]["containers"][0] | {"image": image}]
        self.edit({"spec": {"template": {"spec": {"containers": containers}}}, **patch}, resource)

    def configure(self, resource=CONFIG_MAPS, name="app", **data):
        self.put(resource, {"metadata": {"name": name, "namespace": "n"}, "data": data})

    def messages(self, reason):
        return [message for each, message in self.events if each == reason]

    def pods(self):
        return {pod["metadata"]["uid"] for pod in super().of(PODS)}

    def images(self):
        return sorted(pod["spec"]["containers"][0]["image"] for pod in super().of(PODS))

    def set_count(self):
        return len(self.of(REPLICA_SETS))


def workload(annotations=None, sources=({"configMapRef": {"name": "app"}},), name="web", **spec):
    labels = {"app": name}
    container = {"name": "c", "image": "v1", "envFrom": list(sources)}
    annotations = {RESTART_ON_CHANGE: "true"} if annotations is None else annotations
    return {
        "metadata": {"name": name, "namespace": "n", "annotations": annotations},
        "spec": {
            "replicas": 2,
            "progressDeadlineSeconds": DEADLINE,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
            **spec,
        },
    }


def running(item=None, resource=DEPLOYMENTS):
    w = RolloutWorld()
    w.configure(a="1")
    w.put(resource, item or workload())
    w.run()
    return w
