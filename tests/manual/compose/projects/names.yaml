# Services reach each other on ports that nobody declared, by every kind of name.
- write:
    compose.yaml: |
      services:
        my_store:
          image: busybox
          init: true
          container_name: the-store
          hostname: shelf
          command: sh -c "echo stored >/www/index.html; httpd -f -p 7001 -h /www"
          networks: {default: {aliases: [depot]}}
        client:
          image: busybox
          command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]
          links: ["my_store:linked"]
- up: works
- in: client
  run: for name in my_store the-store shelf depot linked; do timeout 4 wget -qO- $name:7001; done | uniq -c | xargs
  prints: 5 stored
  lasting: true
- {in: my_store, run: hostname; wget -qO- my_store:7001, prints: "shelf\nstored", lasting: true}
- {in: client, run: env | grep -c MY_STORE_PORT; ls /var/run/secrets, prints: 0}
