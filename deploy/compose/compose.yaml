# Five nodes behind a load balancer, with metrics and dashboards. See docs/install.md.
#
#   docker compose -f deploy/compose/compose.yaml up -d --wait
#   docker compose -f deploy/compose/compose.yaml run --rm password    # prints the generated password of `default`
#
#   http://localhost:8080   HTTP, balanced        localhost:6380   RESP, balanced
#   http://localhost:9090   Prometheus            http://localhost:3000   Grafana
#
# The ports are on loopback. PUBLISH_ON=0.0.0.0 publishes them on all interfaces.
#
# `docker compose down` keeps the data and the password in the volume `stores`. `down -v` deletes them.
x-secrets: &secrets
  image: nginx:1.27
  entrypoint: ["sh", "/secrets.sh"]
  volumes:
    - ./secrets.sh:/secrets.sh:ro
    - stores:/data
    - monitoring:/monitoring
  restart: "no"
  read_only: true

services:
  # Generates the passwords and the nodes' join token, unless the volumes have them.
  prepare:
    <<: *secrets
    command: ["prepare"]
    network_mode: none

  # docker compose run --rm password [show | grafana | set | on | off]
  password:
    <<: *secrets
    command: ["show"]
    profiles: [tools]
    logging: {driver: none}

  store:
    image: ${MYDATASTORE_IMAGE:-mydatastore:dev}
    command: ["serve"]
    # `docker compose up -d --scale store=N`, or ./dev.sh scale N.
    scale: 5
    environment:
      # All nodes share one volume. Each node picks its own numbered directory in it.
      MYDATASTORE_DATA_DIR: "/data/{slot}"
      # Closes the peer port of a new cluster with a join token.
      MYDATASTORE_CONFIG: /data/secrets/node.toml
      # Host names that browsers use for the load balancer. IP addresses and names without a dot always work.
      MYDATASTORE_HTTP_NAMES: ${HTTP_NAMES:-}
      # Docker's DNS resolves a service name to the addresses of all its containers.
      MYDATASTORE_SEEDS: store:9101
      # A new container joins automatically. A stopped one hands over its data and leaves the ring.
      MYDATASTORE_RING_MODE: auto
      MYDATASTORE_ON_STOP: ${ON_STOP:-leave}
      # A container that picks the directory of a removed node joins as a new node.
      MYDATASTORE_ON_REMOVED: rejoin
      # A killed container is removed from the ring after this time.
      MYDATASTORE_REMOVE_AFTER_MS: ${REMOVE_AFTER_MS:-60000}
      MYDATASTORE_EPOCH_INTERVAL_MS: ${EPOCH_INTERVAL_MS:-10000}
      MYDATASTORE_FSYNC: ${FSYNC:-always}
      # For ./dev.sh dc-pprof.
      MYDATASTORE_PROFILING: "true"
    volumes:
      - stores:/data
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # Longer than a node may take to leave the ring (`leave_timeout_ms`).
    stop_grace_period: 150s
    # A crashed container restarts with its own directory before the cluster removes its node.
    restart: unless-stopped
    depends_on:
      prepare: {condition: service_completed_successfully}

  # Initializes the cluster. It does nothing if the cluster is already initialized.
  init:
    image: ${MYDATASTORE_IMAGE:-mydatastore:dev}
    command:
      [init, --nodes, "5", --if-unborn, --wait-s, "60", --node, "store:8101", --password-file, /data/secrets/password]
    volumes:
      - stores:/data:ro
    restart: "no"
    read_only: true
    depends_on: [store]

  # Sets the passwords, and ends when all nodes ask for one.
  users:
    <<: *secrets
    command: ["apply"]
    depends_on:
      init: {condition: service_completed_successfully}

  nginx:
    image: nginx:1.27
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
    ports: ["${PUBLISH_ON:-127.0.0.1}:8080:8080", "${PUBLISH_ON:-127.0.0.1}:6380:6380"]
    restart: unless-stopped
    depends_on:
      store: {condition: service_started}
      # No port serves before the password is in force. This condition also tells `up --wait` that `users` exits.
      users: {condition: service_completed_successfully}

  prometheus:
    image: prom/prometheus:v2.53.4
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=7d
    volumes:
      - ../prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
      - monitoring:/monitoring:ro
    ports: ["${PUBLISH_ON:-127.0.0.1}:9090:9090"]
    restart: unless-stopped
    depends_on:
      prepare: {condition: service_completed_successfully}

  grafana:
    image: grafana/grafana:11.6.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_SECURITY_ADMIN_PASSWORD__FILE: /monitoring/grafana
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/var/lib/grafana/dashboards:ro
      - monitoring:/monitoring:ro
    ports: ["${PUBLISH_ON:-127.0.0.1}:3000:3000"]
    restart: unless-stopped
    depends_on: [prometheus]

  # docker compose --profile load run --rm k6
  k6:
    image: grafana/k6:0.57.0
    profiles: [load]
    entrypoint:
      - sh
      - -c
      # Each byte of the password is escaped for the URL.
      - |
        password=$$(od -An -v -tx1 /data/secrets/password | tr -d '\n' | tr ' ' %)
        BASE_URL=$${BASE_URL:-http://default:$$password@nginx:8080} exec k6 "$$@"
      - k6
    volumes:
      - ../../e2e:/e2e:ro
      - stores:/data:ro
    command: ["run", "/e2e/load.js"]
    depends_on: [nginx]

  # docker compose --profile load run --rm bench
  bench:
    image: ${MYDATASTORE_IMAGE:-mydatastore:dev}
    profiles: [load]
    read_only: true
    entrypoint: ["/mydatastore", "--password-file", "/data/secrets/password"]
    command: ["bench", "--target", "nginx:6380", "--seconds", "60"]
    volumes:
      - stores:/data:ro
    depends_on: [nginx]

volumes:
  stores:
  monitoring:
  prometheus:
