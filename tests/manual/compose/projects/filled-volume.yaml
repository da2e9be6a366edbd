# A new volume gets the image's files, owners and modes. It is filled once, and outlasts `down`.
- write:
    Dockerfile: |
      FROM busybox
      RUN mkdir -p /srv/data/deep /srv/plain && echo seed >/srv/data/deep/file && ln -s deep/file /srv/data/link \
       && ln /srv/data/deep/file /srv/data/hard && touch /srv/plain/hidden && ln -s /srv/data /data \
       && chown -R 1234:5678 /srv/data && chmod 750 /srv/data && chmod 604 /srv/data/hard
      RUN echo 'owner:x:1234:5678::/:/bin/sh' >>/etc/passwd
    compose.yaml: |
      services:
        app:
          build: .
          restart: always
          user: owner
          command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]
          volumes:
            - data:/data
            - {type: volume, source: plain, target: /srv/plain, volume: {nocopy: true}}
      volumes: {data: , plain: }
- up: works
- {in: app, run: id -u; id -g, prints: "1234\n5678", lasting: true}
- in: app
  run: cd /data && stat -c '%n %u:%g %a' . deep/file && stat -c %h hard && cat link && ls -A . /srv/plain | xargs
  prints: ". 1234:5678 750\ndeep/file 1234:5678 604\n2\nseed\n.: deep hard link /srv/plain:"
- {in: app, run: rm /data/link && echo mine >/data/hard && echo done, prints: done, once: true}
- down: []
- up: works
- {in: app, run: cat /data/hard; ls /data | xargs, prints: "mine\ndeep hard"}
- down: [--volumes]
- up: works
- {in: app, run: cat /data/link, prints: seed}
- {in: app, run: echo kept >/data/new && echo done, prints: done, once: true}
- {in: app, run: cat /data/new, prints: kept, lasting: true}
