"""Goal: a cluster works with as many real hosts as one machine can hold. Method: three masters and N nodes in network
namespaces, each with its own agent and containerd, go through the steps of `steps.py`.
"""
