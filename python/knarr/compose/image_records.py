"""What is known about a service's image, and its record on the workload. Pure.

The record pins a service to a digest until the user pulls. It also describes the image while no node can read it.
"""

import json
from typing import Final, NamedTuple

from knarr.conventions.image_reports import ImageConfig
from knarr.kits.objects import Object, annotations_of

RECORD: Final = "knarr.dev/image"


class KnownImage(NamedTuple):
    """An image and what is known about it.

    name: the name from the Compose file or the build.
    reference: a name that always means the same image, if there is one.
    config: None if the image could not be read. id: the id of a loaded image, which has no digest.
    """

    name: str
    reference: str
    config: ImageConfig | None = None
    id: str = ""

    def is_run_by(self, pod: Object) -> bool:
        """Whether the pod runs exactly this image, or reports no image yet."""
        statuses = (pod.get("status") or {}).get("containerStatuses") or ()
        running = {each["imageID"].rpartition("@")[2] for each in statuses if each.get("imageID")}
        return running <= {self.id, self.reference.rpartition("@")[2]}

    def record(self) -> str:
        fields: Object = {"name": self.name, "reference": self.reference} | ({"id": self.id} if self.id else {})
        if self.config is not None:
            kept = {"Volumes": self.config.volumes, "Healthcheck": self.config.health_check}
            kept |= {"Entrypoint": self.config.entrypoint, "Cmd": self.config.command}
            fields["config"] = {key: value for key, value in kept.items() if value}
        return json.dumps(fields, sort_keys=True)


def recorded_image(workload: Object | None) -> KnownImage | None:
    try:
        fields = json.loads(annotations_of(workload)[RECORD])
        config = ImageConfig.parse(fields["config"]) if "config" in fields else None
        return KnownImage(fields["name"], fields["reference"], config, fields.get("id", ""))
    except AttributeError, KeyError, TypeError, ValueError:
        return None
