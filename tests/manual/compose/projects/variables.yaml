# Quotes, comments and dollar signs mean what they mean to Compose.
- write:
    .env: |
      PASSWORD="two words"
      DEBUG=0 # off
      ODD='a$$b $(HOME) $c'
    more.env: |
      FROM_FILE="first
      second"
    compose.yaml: |
      services:
        app:
          image: busybox
          env_file: more.env
          environment:
            PASSWORD:
            DEBUG: ${DEBUG}
            ODD: ${ODD}
            PLAIN: $$(DEBUG) $$$$ end$$
            FALLBACK: ${MISSING:-none}
            NUMBER: 8000
          command:
            - sh
            - -c
            - echo "$$0|$$1|$$(echo inner)" >/tmp/args; trap exit TERM; sleep 9999 & wait
            - ${ODD}
            - $$(DEBUG)
          healthcheck: {test: 'test "$$PASSWORD" = "${PASSWORD}"', interval: 1s}
        later:
          image: busybox
          command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]
          depends_on: {app: {condition: service_healthy}}
- up: works
- in: app
  run: printf '%s|' "$PASSWORD" "$DEBUG" "$ODD" "$PLAIN" "$FALLBACK" "$NUMBER" "$FROM_FILE"
  prints: "two words|0|a$$b $(HOME) $c|$(DEBUG) $$ end$|none|8000|first\nsecond|"
  lasting: true
- {in: app, run: cat /tmp/args, prints: a$$b $(HOME) $c|$(DEBUG)|inner, lasting: true}
