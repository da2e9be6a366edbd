about: Nodes that do what an agent does get typical workloads, which are then scaled and rolled out while Jobs run.
nodes: 100
profile: agent
nodes_per_namespace: 100
place_all_pods: false
count: 30     # pods on each node
rate: 20      # pods that start each second
duration: 60
steps:
  - fill: {rate: 100}
  - change: {}
