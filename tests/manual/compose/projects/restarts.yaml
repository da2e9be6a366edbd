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
- write:
    compose.yaml: |
      x-counted: &counted
        image: busybox
        volumes: ["./state:/state"]
        expose: [80]
        command: sh -c "echo >>/state/$$NAME; trap exit TERM; sleep 9999 & wait"
      services:
        always: {<<: *counted, restart: always, environment: [NAME=a]}
        failure: {<<: *counted, restart: on-failure, environment: [NAME=b]}
        counted: {<<: *counted, restart: "on-failure:2", environment: [NAME=c]}
        never: {<<: *counted, restart: "no", environment: [NAME=d]}
- up: works
- {run: cd state; cat a b c d | wc -l, prints: 4}
- crash: [always, failure, counted, never]
- {run: cd state; wc -l a b c d | xargs, prints: 2 a 2 b 2 c 1 d 7 total}
- {run: $COMPOSE ps --services --status running | sort | xargs, prints: always counted failure}
- up: works
- {in: never, run: echo $NAME, prints: d, lasting: true}
