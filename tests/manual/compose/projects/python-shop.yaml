# A Python application with PostgreSQL. Each release migrates the database before its code starts.
- write:
    .env: PASSWORD="it's a $$ecret"
    compose.yaml: |
      x-app: &app
        build: app
        environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: "${PASSWORD}"}
      services:
        db:
          image: postgres
          restart: always
          environment: {POSTGRES_PASSWORD: "${PASSWORD}"}
          volumes: ["data:/var/lib/postgresql/data"]
          healthcheck: {test: [CMD, pg_isready], interval: 1s, start_period: 2m}
        migrate:
          <<: *app
          command: python3 migrate.py
          depends_on: {db: {condition: service_healthy}}
        web:
          <<: *app
          restart: always
          init: true
          ports: ["8000:8000"]
          depends_on: {migrate: {condition: service_completed_successfully}}
      volumes: {data: }
    app/Dockerfile: |
      FROM python
      WORKDIR /app
      COPY . .
      CMD ["python3", "web.py"]
    app/migrate.py: |
      import pathlib, psycopg2
      with psycopg2.connect("") as connection:
          for file in sorted(pathlib.Path().glob("*.sql")):
              connection.cursor().execute(file.read_text())
    app/1.sql: create table if not exists visits (id serial)
    app/query: insert into visits default values returning id
    app/web.py: |
      import http.server, psycopg2
      query = open("query").read()
      with psycopg2.connect("") as connection:
          connection.cursor().execute("explain " + query)  # This fails before the migration.
      class Handler(http.server.BaseHTTPRequestHandler):
          def do_GET(self):
              with psycopg2.connect("") as connection, connection.cursor() as cursor:
                  cursor.execute(query if self.path == "/visit" else "select 'up'")
                  row = cursor.fetchone()
              self.send_response(200)
              self.end_headers()
              self.wfile.write(" ".join(map(str, row)).encode())
      http.server.HTTPServer(("", 8000), Handler).serve_forever()
- up: works
- &serves {run: "curl -s -m 5 --noproxy '*' $HOST:8000", prints: up}
- &visit {run: "curl -s --noproxy '*' $HOST:8000/visit", prints: 1, once: true}
- write:
    app/2.sql: alter table visits add if not exists shop text default 'north'
    app/query: insert into visits default values returning id, shop
- up: works
- *serves
- {<<: *visit, prints: 2 north}
- {in: web, run: touch /tmp/mark && echo marked, prints: marked}
- up: works
- {in: web, run: ls /tmp, prints: mark, once: true}
- down: []
- up: works
- *serves
- {in: db, run: "psql -Atc 'select count(*) from visits'", prints: 2, lasting: true}
- {<<: *serves, lasting: true}
