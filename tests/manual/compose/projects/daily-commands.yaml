# ps, logs, exec, run, stop, start and restart, with their exit codes.
- write:
    Dockerfile: |
      FROM busybox
      ENTRYPOINT ["env", "THROUGH=entrypoint"]
      CMD ["sh", "-c", "echo started; trap exit TERM; httpd -f -p 80 -h /data & wait"]
    compose.yaml: |
      services:
        store:
          image: busybox
          restart: always
          command: sh -c "echo stored >/www/index.html; trap exit TERM; httpd -f -p 80 -h /www & wait"
          healthcheck: {test: wget -qO- localhost, interval: 1s, start_period: 1m}
          scale: 2
        web:
          build: .
          restart: always
          environment: {WORD: file, dotted.name: kept}
          ports: ["8080:80"]
          volumes: ["data:/data", /scratch]
          depends_on: {store: {condition: service_healthy}}
        backup: {image: busybox, profiles: [tools], volumes: ["data:/data:ro"], command: cat /data/index.html}
      volumes: {data: }
- {run: "$COMPOSE build >&2; $COMPOSE run --rm -T web sh -c 'wget -qO- store | tee /data/index.html'", prints: stored, once: true}
- {run: $COMPOSE ps --services --status running | sort | xargs, prints: store, once: true}
- up: works
- &serves {run: "curl -s -m 5 --noproxy '*' $HOST:8080", prints: stored, lasting: true}
- {run: $COMPOSE logs --tail 1 web | grep -o "| started", prints: "| started"}
- {run: "$COMPOSE exec -T -e A=b -w /etc web sh -c 'echo $A $PWD; touch /scratch/mark; exit 7'; echo $?", prints: "b /etc\n7", once: true}
- run: |
    head -c 3000000 /dev/urandom >in
    $COMPOSE exec -T web sh -c 'cat >/data/blob' <in
    $COMPOSE exec -T web cat /data/blob | cmp - in && echo exec
    $COMPOSE run --rm -T web sh -c 'echo noise >&2; cat /data/blob' | cmp - in && echo output
    $COMPOSE run --rm -T web cmp - /data/blob <in && echo input
  prints: "exec\noutput\ninput"
  once: true
- run: $COMPOSE run --rm -T -e WORD=flag -u 12 -w /etc web sh -c 'echo $THROUGH $WORD $(id -u) $PWD $(ls /scratch); exit 5'; echo $?
  prints: "entrypoint flag 12 /etc\n5"
  once: true
- {run: "$COMPOSE run --rm -T --entrypoint env web | grep -e ^dotted -e ^THROUGH", prints: dotted.name=kept, once: true}
- {run: $COMPOSE run --rm -T -v "$PWD:/here:ro" backup ls /here/in; $COMPOSE run --rm -T backup, prints: "/here/in\nstored", once: true}
- {run: $COMPOSE ps -q | wc -l, prints: 3}
- {run: $COMPOSE stop store && $COMPOSE ps --services --status running, prints: web, once: true}
- {run: "$COMPOSE exec -T store true; echo $?; $COMPOSE stop nothing; echo $?", prints: "1\n1", once: true}
- {run: $COMPOSE stop && $COMPOSE start web && $COMPOSE ps -q | wc -l, prints: 3, once: true}
- {run: $COMPOSE restart web && echo restarted, prints: restarted, once: true}
- {run: $COMPOSE logs web | grep -c '| started$', prints: 3}
- {run: $COMPOSE stop -t 1 web && echo stopped, prints: stopped, once: true}
- up: works
- *serves
