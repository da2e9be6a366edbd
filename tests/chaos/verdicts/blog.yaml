# A Compose project with a host name, a published port, a worker and a volume.
services:
  web:
    image: registry.test/app:1
    command: [relay]
    environment: {PORT: "8000", UPSTREAM: "db:5432", PASSWORD: sesame, PAGE_FILE: /www/index.html}
    configs: [{source: page, target: /www/index.html}]
    ports: ["$PORT:8000"]
    networks: [front, back]
    healthcheck: {test: [CMD, /app, check], interval: 5s, timeout: 20s}
    depends_on:
      db: {condition: service_started}
    restart: always
    deploy: {replicas: 1}
    x-knarr: {host: www.$NAME.test, port: 8000}
  worker:
    image: registry.test/app:1
    command: [work]
    environment: {UPSTREAM: "db:5432", LINGER: "0"}
    networks: [back]
    restart: always
  db:
    image: registry.test/app:1
    command: [store]
    environment: {PORT: "5432", PASSWORD: sesame, LINGER: "0"}
    volumes: ["data:/data"]
    networks: [back]
networks:
  front: {}
  back: {}
configs:
  page: {content: welcome}
volumes:
  data: {}
