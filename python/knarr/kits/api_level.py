"""The release of Kubernetes whose API knarr serves. The generators and the scripts of the tests read it here too."""

KUBERNETES = "1.37.3"

MAJOR, MINOR = (int(part) for part in KUBERNETES.split(".")[:2])
API_LEVEL = f"{MAJOR}.{MINOR}"
