# A service starts only when its dependency is healthy, and an unhealthy one is not restarted.
- write:
    compose.yaml: |
      services:
        slow:
          image: busybox
          init: true
          command: sh -c "sleep 4; echo ready >/www/index.html; httpd -f -p 80 -h /www"
          healthcheck: {test: [CMD, cat, /www/index.html], interval: 1s, retries: 2, start_period: 30s}
        eager:
          image: busybox
          command: sh -c "wget -qO /tmp/first slow; trap exit TERM; sleep 9999 & wait"
          depends_on: {slow: {condition: service_healthy}}
- up: works
- {in: eager, run: cat /tmp/first, prints: ready}
- {in: slow, run: mv /www/index.html /www/moved && sleep 5 && echo alive, prints: alive, once: true}
- {in: eager, run: wget -qO- slow/moved, prints: ready}
- {in: slow, run: mv /www/moved /www/index.html; wget -qO- localhost, prints: ready}
- {in: eager, run: wget -qO- slow, prints: ready, lasting: true}
