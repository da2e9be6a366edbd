"""The manifests directory of a master. Start reading at follower.py."""
