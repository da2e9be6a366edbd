# Override files, `extends` and profiles. A service of another profile keeps running.
- write:
    base.yaml: |
      services:
        idle: {image: busybox, restart: always, environment: {A: base, B: base}, command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}
    compose.yaml: |
      services:
        app: {extends: {file: base.yaml, service: idle}}
        tool: {extends: {file: base.yaml, service: idle}, profiles: [debug]}
    compose.override.yaml: |
      services:
        app: {environment: {B: override}}
- up: works
- {in: app, run: echo $A $B; ping -c 1 -W 1 tool >/dev/null || echo no tool, prints: "base override\nno tool"}
- {up: works, flags: [--profile, debug]}
- up: works
- {in: app, run: nslookup -type=a tool | grep -c '^Name:', prints: 1, lasting: true}
