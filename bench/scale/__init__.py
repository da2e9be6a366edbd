"""The figures of docs/reference/scale.md, from clusters with thousands of nodes that `knarr load` simulates.

Start reading at measure.py (`python -m tools scale`). cluster.py sets up three masters under the scenario `workloads`,
and failover.py measures them.
"""
