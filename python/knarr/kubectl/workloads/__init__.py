"""The pods and the revisions of a workload."""
