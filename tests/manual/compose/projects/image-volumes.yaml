# An image's VOLUME keeps its data: by itself, below a named volume and above one. A tmpfs replaces it.
- write:
    Dockerfile: |
      FROM busybox
      RUN mkdir -p /alone /outer/inner /top/named /memory && echo seed >/alone/seed && chown -R 7:8 /alone && chmod 750 /alone
      VOLUME /alone /outer/inner /top /memory
    compose.yaml: |
      services:
        db:
          build: .
          command: [sh, -c, 'trap exit TERM; echo start >>/alone/starts; until rm /crash; do sleep 1; done 2>/dev/null; exit 1']
          restart: always
          environment: [RELEASE]
          volumes: ["outer:/outer", "named:/top/named"]
          tmpfs: [/memory]
        reader:
          image: busybox
          command: [sh, -c, 'trap exit TERM; sleep 999 & wait']
          restart: always
          volumes_from: [db]
      volumes: {outer: , named: }
    .env: RELEASE=1
- up: works
- {in: db, run: "cat /alone/seed; stat -c '%u:%g %a' /alone", prints: "seed\n7:8 750"}
- {in: db, run: "for d in alone outer outer/inner top top/named memory; do echo $d >/$d/file; done; touch /crash", prints: "", once: true}
- {in: db, run: "cat /alone/starts /alone/file /outer/inner/file /top/file", prints: "start\nstart\nalone\nouter/inner\ntop"}
- {in: reader, run: cat /alone/file, prints: alone}
- {in: db, run: "echo again >/memory/file", prints: "", once: true}
- write: {.env: RELEASE=2}
- up: works
- {in: db, run: "echo $RELEASE; cat /alone/file /outer/file /outer/inner/file /top/file /top/named/file; ls /memory", prints: "2\nalone\nouter\nouter/inner\ntop\ntop/named"}
- down: [--volumes]
- up: works
- {in: db, run: "ls /alone /outer/inner | xargs", prints: "/alone: seed starts /outer/inner:"}
- {in: db, run: "echo kept | tee /alone/file /outer/inner/file", prints: kept, once: true}
- {in: db, run: cat /alone/file /outer/inner/file, prints: "kept\nkept", lasting: true}
