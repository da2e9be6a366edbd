# Secrets and configs from files, variables and the Compose file, at their default and chosen paths.
- write:
    .env: |
      TOKEN="line one
      two=="
    password.txt: hunter2
    compose.yaml: |
      services:
        app:
          image: busybox
          restart: always
          user: "1000:1000"
          command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]
          secrets: [password, {source: token, target: renamed}]
          configs: [motd, {source: script, target: /usr/local/greet, mode: 0555}]
      secrets:
        password: {file: password.txt}
        token: {environment: TOKEN}
      configs:
        motd: {content: "costs $$5"}
        script: {content: "#!/bin/sh\necho greetings"}
- up: works
- {in: app, run: cat /run/secrets/password, prints: hunter2, lasting: true}
- {in: app, run: cat /run/secrets/renamed, prints: "line one\ntwo==", lasting: true}
- {in: app, run: cat /motd; echo; /usr/local/greet, prints: "costs $5\ngreetings", lasting: true}
