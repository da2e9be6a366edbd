apiVersion: audit.k8s.io/v1
kind: Policy
metadata: {name: recorded}
omitStages: [Panic]
omitManagedFields: true
rules:
  - {users: [metadata], level: Metadata}
  - {users: [request], level: Request, omitStages: [RequestReceived], omitManagedFields: false}
  - {users: [full], level: RequestResponse, omitStages: [RequestReceived], omitManagedFields: false}
  - {users: [trimmed], level: RequestResponse, omitStages: [RequestReceived]}
  - {users: [matched], level: None, verbs: [delete, patch]}
  - {users: [matched], level: Request, resources: [{resources: [nodes, pods/status]}]}
  - {users: [matched], level: None, resources: [{group: "", resources: [services/*]}]}
  - users: [matched]
    level: RequestResponse
    omitStages: [RequestReceived]
    resources:
      - {resources: [secrets], resourceNames: [x]}
      - {group: batch, resources: ["*/status"]}
      - {group: apps}
      - {group: "*", resources: [leases]}
  - {users: [matched], level: Request, omitStages: [RequestReceived], namespaces: ["y", ""]}
  - {users: [matched], level: None, nonResourceURLs: [/livez*, /readyz]}
  - {users: [matched], level: Request, nonResourceURLs: [/knarr/v1/audit]}
  - {users: [system:apiserver], level: None}
  - {userGroups: [developers, system:nodes], level: RequestResponse}
  - {level: Metadata}
