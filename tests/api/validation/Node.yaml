# Valid nodes, whose fields mutations.py changes.
path: /api/v1/nodes
base:
  metadata: {name: example}
  spec: {podCIDR: 192.0.2.0/24, podCIDRs: [192.0.2.0/24]}
create:
  spec: &spec
    spec:
      podCIDR: {try: [192.0.2.0/24, 192.0.2.1/24]}
      podCIDRs: {try: [[192.0.2.0/24], [192.0.2.0/24, "2001:db8::/64"]]}
      providerID: a
      taints: [{key: k, value: v, effect: {try: [NoSchedule, NoExecute]}}]
      configSource: {configMap: {namespace: a, name: a, kubeletConfigKey: a}}
  status:
    status: {capacity: {pods: "1"}, nodeInfo: {swap: {capacity: 1}}, config: {}}
update:
  spec: *spec
status:
  node:
    status:
      capacity: {cpu: "1", pods: "1", example.com/gpu: "1"}
      allocatable: {memory: 1Gi}
      conditions: [{type: Ready, status: "True"}]
      addresses: [{type: InternalIP, address: 192.0.2.1}]
      daemonEndpoints: {kubeletEndpoint: {Port: 10250}}
      nodeInfo: {swap: {capacity: 1}}
      images: [{names: [a]}]
      volumesAttached: [{name: a, devicePath: a}]
      config: {active: {}}
      runtimeHandlers: [{name: a, features: {}}]
      features: {}
      declaredFeatures: [A, {try: [B/c, A, B/1, B/]}]
