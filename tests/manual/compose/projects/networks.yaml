# Only services that share a network reach each other.
- write:
    compose.yaml: |
      x-server: &server
        image: busybox
        init: true
        restart: always
        command: sh -c "echo reached >/www/index.html; httpd -f -p 80 -h /www"
      services:
        front: {<<: *server, networks: [outer]}
        middle: {<<: *server, networks: [outer, inner]}
        back: {<<: *server, networks: [inner]}
        alone: {<<: *server, network_mode: none}
      networks: {outer: , inner: {internal: true}}
- up: works
- {in: middle, run: wget -qO- -T 2 front back | xargs, prints: reached reached}
- {in: back, run: wget -qO- -T 2 middle, prints: reached}
- {in: front, run: wget -qO- -T 2 back || echo cut off, prints: cut off, once: true}
- {in: back, run: wget -qO- -T 2 front || echo cut off, prints: cut off, once: true}
- {in: alone, run: wget -qO- -T 2 middle || echo cut off, prints: cut off, once: true}
