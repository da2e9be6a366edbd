# A directory is shared with the host in both directions, and a missing one is created.
- write:
    site/index.html: first
    app.conf: one
    compose.yaml: |
      services:
        app:
          image: busybox
          restart: always
          command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]
          volumes: ["./site:/www:ro", "./state:/state", "./app.conf:/etc/app.conf:ro"]
- up: works
- {in: app, run: cat /www/index.html /etc/app.conf; echo written >/state/file, prints: firstone}
- {run: cat state/file, prints: written}
- write: {site/index.html: second}
- {in: app, run: cat /www/index.html; touch /www/x || echo ' refused', prints: second refused}
- write: {app.conf: two}
- up: works
- {in: app, run: cat /etc/app.conf, prints: two, lasting: true}
- down: [--volumes]
- {run: cat state/file, prints: written, lasting: true}
