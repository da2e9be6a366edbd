"""The part of a cluster that runs on one machine: its files, certificates and processes.

Knows: the layout of the data directory, the CA, and how to start, watch and stop the roles (server, controllers,
agent). Does not know: requests, reconciles, pods. Start reading at `lifecycle.py`; pyproject.toml lists the layers.

`status.py`, `notifications.py`, `volumes.py` and `ingress/` only start the packages of those names in a child process.
Do not rename them: during an upgrade, a running process of the last version starts them from the new files.
"""
