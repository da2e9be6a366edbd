# If a dependency never becomes healthy, `up` fails and starts nothing that waits for it.
- write:
    compose.yaml: |
      services:
        broken:
          image: busybox
          command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]
          healthcheck: {test: "false", interval: 1s, timeout: 1s, retries: 2}
        waiting:
          image: busybox
          command: touch /state/started
          restart: "no"
          volumes: ["./state:/state"]
          depends_on: {broken: {condition: service_healthy}}
- up: fails
- {run: ls state, prints: "", once: true, lasting: true}
