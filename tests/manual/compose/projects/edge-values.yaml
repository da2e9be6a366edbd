# Zero, empty and false. Two containers never write to the volume at once, even without time to stop.
- write:
    .env: |
      EMPTY=
      TOKEN=abc
    Dockerfile: |
      FROM busybox
      ENV FROM_IMAGE=set
      USER nobody
      WORKDIR /www
      ENTRYPOINT ["false"]
      CMD ["wrong"]
      HEALTHCHECK --interval=1s --retries=1 CMD false
    compose.yaml: |
      services:
        app:
          build: {context: ., target: "", no_cache: false, pull: false}
          restart: on-failure:0
          entrypoint: ""
          command: [sh, -c, 'id=$$(cat /proc/sys/kernel/random/uuid); while sleep 0.1; do echo $$id >>/data/turns; done']
          user: "0:0"
          working_dir: ""
          stop_grace_period: 0s
          cpus: 0
          mem_limit: 0
          shm_size: 0
          pids_limit: -1
          init: false
          read_only: false
          privileged: false
          cap_drop: []
          networks: []
          expose: [80]
          environment: {FROM_IMAGE: "", ZERO: 0, "NO": false, EMPTY: null}
          healthcheck: {disable: true}
          secrets: [{source: token, mode: 0}]
          volumes: [{type: volume, source: data, target: /data, read_only: false}]
          deploy: {update_config: {parallelism: 1, delay: 0s}}
        checked:
          image: busybox
          restart: always
          command: [sh, -c, "trap exit TERM; httpd -f -p 80 -h /etc & wait"]
          healthcheck: {test: "true", interval: 1s, timeout: 0s, retries: 0, start_period: 0s, disable: false}
        none: {image: busybox, restart: always, scale: 0}
      volumes: {data: {external: false}}
      secrets: {token: {environment: TOKEN}}
    forbidden.yaml: |
      services:
        checked: {volumes: [{type: bind, source: ./disk, target: /disk, bind: {create_host_path: false}}]}
- {up: fails, flags: [-f, compose.yaml, -f, forbidden.yaml]}
- {run: test -e disk || echo missing, prints: missing, once: true}
- down: []
- up: works
- {in: app, run: 'echo "[${FROM_IMAGE-unset}] $ZERO $NO [${EMPTY-unset}] $(id -u) $PWD"', prints: "[] 0 false [] 0 /www", lasting: true}
- {in: app, run: "df -k /dev/shm | awk 'NR > 1 {print $2}'; stat -L -c %a /run/secrets/token", prints: "65536\n0", lasting: true}
- {in: app, run: timeout 4 wget -qO- checked/group | head -n 1, prints: "root:x:0:", lasting: true}
- {in: app, run: test -s /data/turns && uniq /data/turns | sort | uniq -d | wc -l, prints: 0, lasting: true}
- {run: $COMPOSE ps --services --status running | sort | xargs, prints: app checked, lasting: true}
