"""Decides on which nodes a project's services run.

Services that share volumes form a group, and a group runs on one node. That node is recorded on the group's new
claims, not on its pods. So no pod changes when a second service starts to use a volume. And when a volume is moved,
its pods follow.

| module | what it has |
| --- | --- |
| `constraints` | `deploy.placement.constraints`, as a node affinity |
| `groups` | what each service needs of its node, and the groups |
| `survey` | the nodes, volumes and workloads that the cluster has |
| `choice` | a group's node, and the refusal if it can have none |
| `templates` | the fields of a pod that follow from that choice |
| `decision` | `place`, which does all of it for a project |
"""
