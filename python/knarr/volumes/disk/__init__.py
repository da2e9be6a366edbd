"""Local volumes and their bin on a node's disk. Start reading at local_volumes.py."""
