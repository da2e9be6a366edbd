# Valid drivers, whose fields mutations.py changes.
path: /apis/storage.k8s.io/v1/csidrivers
base: {metadata: {name: example}}
create: &examples
  driver:
    spec: {attachRequired: false, volumeLifecycleModes: [Ephemeral], fsGroupPolicy: File, tokenRequests: [{audience: a, expirationSeconds: 600}]}
  tokens in secrets:
    spec: {tokenRequests: [{audience: a}], serviceAccountTokenInSecrets: true, nodeAllocatableUpdatePeriodSeconds: 10}
update: *examples
