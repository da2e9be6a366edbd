# Valid CSINodes, whose fields mutations.py changes.
path: /apis/storage.k8s.io/v1/csinodes
base: {metadata: {name: example}}
create: &examples
  node:
    spec: {drivers: [{name: csi.example, nodeID: {try: [n1, LONG]}, topologyKeys: [zone], allocatable: {count: 1}}]}
update: *examples
