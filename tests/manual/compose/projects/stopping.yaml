# A container gets its signal and its time, and stops before what it depends on.
- write:
    compose.yaml: |
      x-logged: &logged {image: busybox, restart: always, volumes: ["./state:/state"]}
      services:
        base:
          <<: *logged
          stop_signal: SIGUSR1
          command: sh -c "trap 'echo base >>/state/log; exit' USR1; touch /state/a; sleep 9999 & wait"
        top:
          <<: *logged
          stop_grace_period: 30s
          command: sh -c "trap 'sleep 12; echo top >>/state/log; exit' TERM; touch /state/b; sleep 9999 & wait"
          depends_on: [base]
- up: works
- {run: ls state | xargs, prints: a b}
- down: []
- {run: xargs <state/log, prints: top base, once: true}
- {run: head -n 2 state/log | xargs, prints: top base, lasting: true}
