# Each restart policy, by how often its container runs.
- write:
    compose.yaml: |
      x-counted: &counted {image: busybox, volumes: ["./state:/state"]}
      services:
        once: {<<: *counted, restart: "no", command: sh -c "echo >>/state/once"}
        retried:
          <<: *counted
          restart: on-failure
          command: sh -c "echo >>/state/retried; test $$(wc -l </state/retried) = 2"
        always:
          <<: *counted
          restart: unless-stopped
          command: sh -c "echo >>/state/always; trap exit TERM; while ! rm /state/quit; do sleep 1; done 2>/dev/null"
- up: works
- write: {state/quit: ""}
- {run: cd state; wc -l always once retried | xargs, prints: 2 always 1 once 2 retried 5 total}
- {run: sleep 5; cd state; cat once retried | wc -l, prints: 3, once: true}
