"""The names that nodes and controllers use for runtimes other than runc."""

LABEL_PREFIX = "runtime.knarr.dev/"
"""A Node has the label PREFIX + HANDLER, with the value "true", for each such handler of its containerd."""
CLASSES = {"crun": "crun", "gvisor": "runsc", "kata": "kata", "nvidia": "nvidia"}
"""The RuntimeClasses of the runtimes that a node finds by itself, with their handlers."""
