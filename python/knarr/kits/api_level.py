"""The Kubernetes release whose API knarr serves. Generators and test scripts also read the release from this file."""

KUBERNETES = "1.37.3"

MAJOR, MINOR = (int(part) for part in KUBERNETES.split(".")[:2])
API_LEVEL = f"{MAJOR}.{MINOR}"
