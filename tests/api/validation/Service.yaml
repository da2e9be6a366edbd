# Valid Services, whose fields mutations.py changes.
path: /api/v1/namespaces/{namespace}/services
base:
  metadata: {name: example}
  spec: {ports: [{name: http, port: 80}]}
create: &examples
  cluster IP:
    spec:
      type: {try: [ClusterIP, NodePort, LoadBalancer, ExternalName]}
      selector: {app: a}
      ports: [{name: http, port: 80, protocol: TCP, targetPort: 8080, appProtocol: http}, {name: dns, port: {try: [53, 80]}}]
      sessionAffinity: {try: [ClientIP, None]}
      sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}
      trafficDistribution: {try: [PreferClose, PreferSameNode]}
  families:
    spec:
      clusterIP: {try: [10.96.0.20, None, 10.96.0.21]}
      clusterIPs: [10.96.0.20]
      ipFamilies: {try: [[{try: [IPv4, IPv6]}], [IPv4, IPv6]]}
      ipFamilyPolicy: {try: [SingleStack, PreferDualStack, RequireDualStack]}
  headless:
    spec:
      clusterIP: None
      ports: [{port: 80}]
      ipFamilies: {try: [[{try: [IPv4, IPv6]}], [IPv4, IPv6]]}
      ipFamilyPolicy: {try: [SingleStack, PreferDualStack, RequireDualStack]}
  external IPs:
    spec: {externalIPs: [{try: [192.0.2.1, 0.0.0.0, 169.254.0.1, 224.0.0.1]}], externalTrafficPolicy: Local}
  external name:
    spec: {type: {try: [ExternalName, ClusterIP]}, externalName: {try: [a.example, a.example., .]}, internalTrafficPolicy: Local}
  load balancer:
    metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: {try: ["192.0.2.0/24, 10.0.0.0/8", " ", "192.0.2.0/24,"]}}}
    spec:
      type: {try: [LoadBalancer, NodePort]}
      ports: [{nodePort: 30010}]
      allocateLoadBalancerNodePorts: false
      externalTrafficPolicy: {try: [Local, Cluster]}
      healthCheckNodePort: {try: [30011, 30010]}
      loadBalancerClass: example.com/balancer
  source ranges:
    spec: {type: {try: [LoadBalancer, NodePort]}, loadBalancerSourceRanges: [{try: [192.0.2.0/24, " 192.0.2.0/24 ", 192.0.2.1/24, 192.000.2.0/24, "2001:DB8::/64"]}]}
  topology annotations:
    metadata: {annotations: {service.kubernetes.io/topology-mode: Disabled, service.kubernetes.io/topology-aware-hints: Disabled}}
update: *examples
replace:
  cluster IP: {}
  headless: {spec: {clusterIP: None}}
  external IPs: {spec: {externalIPs: [192.0.2.1]}}
  external name: {spec: {type: ExternalName, externalName: a.example}}
  node port: {spec: {type: NodePort}}
  node port with another port: {spec: {type: NodePort, ports: [{port: 81}]}}
  node port with another name: {spec: {type: NodePort, ports: [{name: web}]}}
  two node ports: {spec: {type: NodePort, ports: [{}, {name: dns, port: 53, nodePort: 30020}]}}
  load balancer: {spec: {type: LoadBalancer}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
  local load balancer: {spec: {type: LoadBalancer, externalTrafficPolicy: Local}}
  load balancer without node ports: {spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false}}
  back to cluster IP: {spec: {type: ClusterIP}}
status:
  load balancer:
    fixed: {spec: {type: LoadBalancer}}
    status:
      loadBalancer: {ingress: [{ip: 192.0.2.1, ipMode: Proxy, hostname: {try: [a.example, 192.0.2.1]}, ports: [{port: 80, protocol: TCP}]}]}
      conditions: [{type: A, status: "True", reason: A, message: a, lastTransitionTime: "2020-01-01T00:00:00Z"}]
  cluster IP:
    status: {loadBalancer: {}}
