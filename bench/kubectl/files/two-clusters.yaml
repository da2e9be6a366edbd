apiVersion: v1
kind: Config
current-context: dev
clusters:
- {name: dev, cluster: {server: "https://127.0.0.1:1"}}
- {name: prod, cluster: {server: "https://127.0.0.1:2", insecure-skip-tls-verify: true}}
users:
- {name: alice, user: {token: example}}
- {name: bob, user: {username: bob, password: example}}
contexts:
- {name: dev, context: {cluster: dev, user: alice, namespace: shop}}
- {name: prod, context: {cluster: prod, user: bob}}
