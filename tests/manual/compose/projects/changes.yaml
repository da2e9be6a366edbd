# A second `up` replaces only what changed, and removes what left the file.
- write:
    .env: LEVEL=1
    compose.yaml: |
      x-idle: &idle {image: busybox, restart: always, command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}
      services:
        kept: *idle
        changed: {<<: *idle, environment: [LEVEL]}
        follower: {<<: *idle, depends_on: {changed: {condition: service_started, restart: true}}}
        dropped: *idle
- up: works
- {in: kept, run: touch /tmp/mark && echo marked, prints: marked}
- {in: changed, run: touch /tmp/mark && echo marked, prints: marked}
- up: works
- {in: changed, run: ls /tmp, prints: mark, once: true}
- write:
    .env: LEVEL=2
    compose.yaml: |
      x-idle: &idle {image: busybox, restart: always, command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}
      services:
        kept: *idle
        changed: {<<: *idle, environment: [LEVEL]}
- up: works
- {in: changed, run: echo $LEVEL; ls /tmp, prints: 2, once: true}
- {in: kept, run: ls /tmp, prints: mark, once: true}
- {in: kept, run: ping -c 1 -W 1 dropped >/dev/null || echo gone, prints: gone, lasting: true}
- {in: changed, run: echo $LEVEL, prints: 2, lasting: true}
