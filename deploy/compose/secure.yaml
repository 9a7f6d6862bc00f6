# Three nodes with TLS, and users whose passwords are Compose secrets. See docs/security.md.
#
#   cd deploy/compose && mkdir secrets
#   mydatastore cert authority --dir secrets
#   mydatastore cert node store a b c db.example.org --dir secrets  # the nodes' host names
#   openssl rand -hex 24 > secrets/default.password
#   openssl rand -hex 24 > secrets/shop.password
#   sudo chown 65532 secrets/*                  # the nodes' UID; ca.key is not mounted
#   docker compose -f secure.yaml run --rm shop # starts the nodes, then creates the users
#
#   REDISCLI_AUTH=$(sudo cat secrets/shop.password) redis-cli --tls --cacert secrets/ca.crt -p 7101 --user shop
#
# The ports are on loopback. PUBLISH_ON=0.0.0.0 publishes them on all interfaces.
#
# Nodes reload these files when they change. Overwrite them in place (`cp`), because a container keeps the inode
# that it was started with.
x-node: &node
  image: ${MYDATASTORE_IMAGE:-mydatastore:dev}
  command: ["serve"]
  secrets: [store.crt, store.key, ca.crt, gossip.key]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: ["CMD", "/mydatastore", "healthcheck"]
    interval: 5s
    timeout: 3s
    start_period: 30s

x-settings: &settings
  MYDATASTORE_SEEDS: a:9101,b:9101,c:9101
  MYDATASTORE_TLS_CERT_FILE: /run/secrets/store.crt
  MYDATASTORE_TLS_KEY_FILE: /run/secrets/store.key
  MYDATASTORE_TLS_CA_FILE: /run/secrets/ca.crt
  MYDATASTORE_GOSSIP_KEY_FILE: /run/secrets/gossip.key
  MYDATASTORE_TLS_CLIENTS: required
  MYDATASTORE_TLS_NODES: required
  # Until `default` has a password, a node serves only its own loopback interface.
  MYDATASTORE_PROTECTED_MODE: "on"

# One-off jobs. They are idempotent, so they can run again.
x-once: &once
  image: ${MYDATASTORE_IMAGE:-mydatastore:dev}
  restart: "no"
  read_only: true
  network_mode: service:a
  environment:
    MYDATASTORE_CA: /run/secrets/ca.crt
    MYDATASTORE_NODE: localhost:8101
    # Until this user has a password, any password is accepted.
    MYDATASTORE_USER: default

services:
  a:
    <<: *node
    hostname: a
    environment: {<<: *settings, MYDATASTORE_NAME: a}
    volumes: ["data-a:/data"]
    ports: ["${PUBLISH_ON:-127.0.0.1}:7101:7101", "${PUBLISH_ON:-127.0.0.1}:8101:8101"]
  b:
    <<: *node
    hostname: b
    environment: {<<: *settings, MYDATASTORE_NAME: b}
    volumes: ["data-b:/data"]
    ports: ["${PUBLISH_ON:-127.0.0.1}:7102:7101", "${PUBLISH_ON:-127.0.0.1}:8102:8101"]
  c:
    <<: *node
    hostname: c
    environment: {<<: *settings, MYDATASTORE_NAME: c}
    volumes: ["data-c:/data"]
    ports: ["${PUBLISH_ON:-127.0.0.1}:7103:7101", "${PUBLISH_ON:-127.0.0.1}:8103:8101"]

  init:
    <<: *once
    secrets: [ca.crt, default.password]
    command: [--password-file, /run/secrets/default.password, init, --nodes, "3", --if-unborn, --wait-s, "60"]
    depends_on: [a, b, c]
  # Sets the default user's password. From then on, every client must log in.
  administrator:
    <<: *once
    secrets: [ca.crt, default.password]
    command:
      [--password-file, /run/secrets/default.password, user, set, --new-password-file, /run/secrets/default.password, default]
    depends_on: {init: {condition: service_completed_successfully}}
  shop:
    <<: *once
    secrets: [ca.crt, default.password, shop.password]
    command:
      [--password-file, /run/secrets/default.password, user, set, --new-password-file, /run/secrets/shop.password, shop,
       "~shop:*", +@read, +@write, +@connection, +@transaction, +@scripting, "+cluster|slots", "+cluster|shards",
       "+cluster|nodes", -@dangerous]
    depends_on: {administrator: {condition: service_completed_successfully}}

secrets:
  ca.crt: {file: secrets/ca.crt}
  gossip.key: {file: secrets/gossip.key}
  store.crt: {file: secrets/store.crt}
  store.key: {file: secrets/store.key}
  default.password: {file: secrets/default.password}
  shop.password: {file: secrets/shop.password}

volumes:
  data-a:
  data-b:
  data-c:
