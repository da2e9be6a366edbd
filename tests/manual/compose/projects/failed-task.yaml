# A failed one-off service stops `up`, is not repeated by itself, and runs again at the next `up`.
- write:
    compose.yaml: |
      services:
        task:
          image: busybox
          command: sh -c "echo task >>/state/log; test -e /state/allowed"
          volumes: ["./state:/state"]
        app:
          image: busybox
          restart: always
          command: sh -c "echo app >>/state/log; trap exit TERM; sleep 9999 & wait"
          volumes: ["./state:/state"]
          depends_on: {task: {condition: service_completed_successfully}}
- up: fails
- {run: sleep 3; xargs <state/log, prints: task, once: true}
- write: {state/allowed: ""}
- up: works
- {run: xargs <state/log, prints: task task app}
- {in: app, run: head -n 3 /state/log | xargs, prints: task task app, lasting: true}
