# An image's HEALTHCHECK runs, with /bin/sh whatever its SHELL is. The file's keys replace single parts of it.
- write:
    Dockerfile: |
      FROM busybox
      SHELL ["/bin/sh", "-c", "echo other >/tmp/checked"]
      HEALTHCHECK --interval=1s CMD echo "$(echo image)" >/tmp/checked
      CMD ["sh", "-c", "trap exit TERM; sleep 999 & wait"]
    compose.yaml: |
      services:
        plain: {build: ., restart: always}
        timed: {build: ., restart: always, healthcheck: {retries: 9}}
        own: {build: ., restart: always, healthcheck: {test: echo file >>/tmp/checked}}
        none: {build: ., restart: always, healthcheck: {disable: true}}
        last:
          image: busybox
          command: [sh, -c, 'trap exit TERM; sleep 999 & wait']
          restart: always
          depends_on: {plain: {condition: service_healthy}, timed: {condition: service_healthy}}
- up: works
- {in: plain, run: cat /tmp/checked, prints: image, lasting: true}
- {in: timed, run: cat /tmp/checked, prints: image}
- {in: own, run: "rm /tmp/checked; sleep 8; head -n 3 /tmp/checked | xargs", prints: file file file}
- {in: none, run: ls /tmp, prints: "", once: true}
