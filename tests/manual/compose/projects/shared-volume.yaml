# Two services share a volume, one of them read-only. An anonymous volume outlasts its container.
- write:
    .env: RELEASE=1
    compose.yaml: |
      x-idle: &idle {image: busybox, restart: always, command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}
      services:
        writer: {<<: *idle, environment: [RELEASE], volumes: ["files:/out", /cache]}
        reader: {<<: *idle, volumes: ["files:/in:ro"]}
        borrower: {<<: *idle, volumes_from: ["reader"]}
      volumes: {files: }
- up: works
- {in: writer, run: echo hello | tee /out/a /cache/b, prints: hello}
- {in: reader, run: cat /in/a; touch /in/x || echo refused, prints: "hello\nrefused", lasting: true}
- {in: borrower, run: cat /in/a, prints: hello, lasting: true}
- write: {.env: RELEASE=2}
- up: works
- {in: writer, run: echo $RELEASE; cat /cache/b, prints: "2\nhello", lasting: true}
