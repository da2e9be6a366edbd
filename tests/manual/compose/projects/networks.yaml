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
- {in: middle, run: timeout 4 wget -qO- front back | xargs, prints: reached reached, lasting: true}
- {in: back, run: timeout 4 wget -qO- middle, prints: reached}
- {in: front, run: timeout 4 wget -qO- back || echo cut off, prints: cut off, once: true, lasting: true}
- {in: back, run: timeout 4 wget -qO- front || echo cut off, prints: cut off, once: true}
- {in: alone, run: timeout 4 wget -qO- middle || echo cut off, prints: cut off, once: true, lasting: true}
