"""The release of Kubernetes whose API knarr serves. The generators and the scripts of the tests read it here too."""

KUBERNETES = "1.37.2"

MAJOR, MINOR, PATCH = (int(part) for part in KUBERNETES.split("."))
API_LEVEL = f"{MAJOR}.{MINOR}"
