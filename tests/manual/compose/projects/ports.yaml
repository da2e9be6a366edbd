# A port is published on the host's address, or on loopback alone. Others stay closed.
- write:
    compose.yaml: |
      x-server: &server
        image: busybox
        init: true
        user: nobody
        command: sh -c "echo $$WORD >/tmp/index.html; httpd -p 81 -h /tmp; httpd -f -p 80 -h /tmp"
      services:
        public: {<<: *server, environment: [WORD=public], ports: ["8080:80"]}
        private: {<<: *server, environment: [WORD=private], ports: ["127.0.0.1:8081:80"]}
- up: works
- {run: "curl -s -m 5 --noproxy '*' $HOST:8080 127.0.0.1:8081", prints: "public\nprivate"}
- {run: "curl -s -m 2 --noproxy '*' $HOST:8081 $HOST:81 || echo closed", prints: closed, once: true}
- write:
    compose.override.yaml: |
      services:
        public: {ports: !override ["8080:81"], environment: [WORD=moved]}
- up: works
- {run: "curl -s -m 5 --noproxy '*' $HOST:8080", prints: moved, lasting: true}
- down: []
- {run: "curl -s -m 2 --noproxy '*' $HOST:8080 || echo closed", prints: closed}
