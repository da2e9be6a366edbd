"""Compares knarr's agent with a real kubelet: `sh tests/manual.sh kubelet`.

`cases/` has the pods. `node.py` starts one of the two on a containerd, `drive.py` runs the cases there, and
`observe.py` records what a pod got. `run.py` compares the two sides, except for the differences in `kept.py`.
"""
