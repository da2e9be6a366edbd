"""Comparisons with the programs of Kubernetes. tests/run.sh replays what they have recorded."""
