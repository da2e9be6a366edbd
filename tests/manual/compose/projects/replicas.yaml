# A name leads to every replica.
- write:
    .env: COUNT=3
    compose.yaml: |
      x-idle: &idle {image: busybox, restart: always, command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}
      services:
        worker: {<<: *idle, deploy: {replicas: "${COUNT}"}}
        client: *idle
- up: works
- &count {in: client, run: "nslookup -type=a worker | grep -A1 '^Name:' | grep -c '^Address'", prints: 3}
- write: {.env: COUNT=1}
- up: works
- {<<: *count, prints: 1, lasting: true}
