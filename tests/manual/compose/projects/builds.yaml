# Arguments, stages and entry points. Only a change that reaches the image replaces the container.
- write:
    .dockerignore: notes
    word: first
    Dockerfile: |
      FROM busybox AS wanted
      ARG COLOR
      RUN echo $COLOR >/color
      COPY . /src
      ENTRYPOINT ["sh", "-c", "echo $0 >/tmp/argument; trap exit TERM; sleep 9999 & wait"]
      CMD ["default"]
      FROM wanted
      RUN echo wrong >/color
    compose.yaml: |
      services:
        app: {build: {context: ., target: wanted, args: {COLOR: green}}, image: own, restart: always, command: given}
        plain: {image: own, pull_policy: never, restart: always, depends_on: [app], entrypoint: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}
- up: works
- {in: app, run: cat /color /tmp/argument /src/word; touch /tmp/mark, prints: "green\ngiven\nfirst"}
- {in: plain, run: cat /color; ls /tmp, prints: green, lasting: true}
- write: {notes: ignored}
- up: works
- {in: app, run: ls /tmp | xargs, prints: argument mark, once: true}
- write: {word: second}
- up: works
- {in: app, run: cat /src/word; ls /tmp, prints: secondargument}
- {in: app, run: cat /src/word, prints: second, lasting: true}
