"""The copy of a cluster on which `knarr plan` tries out a change.

Stand-ins simulate the parts that the copy lacks, such as kubelets. `Cluster.copy_of` uses these stand-ins too.

Knows: the server, the controllers and the scheduler. Does not know: the real cluster, or any credentials for it.

Start reading at __main__.py, which `knarr.planning` runs as a child process. steps.py moves the copy forward,
inventory.py follows its objects, and harms.py compares them before and after.
"""
