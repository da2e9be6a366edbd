"""The life of a pod on this node: admission, the decision what to do next, the actions, probes and status.

Start reading at `step.py` and `status.py`, which are pure. `worker.py` carries out their decisions.
`v1.pyi` has the keys of a Pod, for mypy.
"""
