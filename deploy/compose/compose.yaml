# Five nodes behind a load balancer, with metrics and dashboards. See docs/install.md.
#
#   docker compose -f deploy/compose/compose.yaml up -d --wait
#
#   http://localhost:8080   HTTP, balanced        localhost:6380   RESP, balanced
#   http://localhost:9090   Prometheus            http://localhost:3000   Grafana
#
# `docker compose down` keeps the data in the volume `stores` for the next `up`. `down -v` deletes it.
services:
  store:
    image: ${MYDATASTORE_IMAGE:-mydatastore:dev}
    command: ["serve"]
    # `docker compose up -d --scale store=N`, or ./dev.sh scale N.
    scale: 5
    environment:
      # All nodes share one volume. Each node picks its own numbered directory in it.
      MYDATASTORE_DATA_DIR: "/data/{slot}"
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

  # Initializes the cluster. It does nothing if the cluster is already initialized.
  init:
    image: ${MYDATASTORE_IMAGE:-mydatastore:dev}
    command: ["init", "--nodes", "5", "--if-unborn", "--wait-s", "60", "--node", "store:8101"]
    restart: "no"
    read_only: true
    depends_on: [store]

  nginx:
    image: nginx:1.27
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
    ports: ["8080:8080", "6380:6380"]
    restart: unless-stopped
    depends_on:
      store: {condition: service_started}
      # Requests fail before initialization. This condition also tells `up --wait` that `init` exits.
      init: {condition: service_completed_successfully}

  prometheus:
    image: prom/prometheus:v2.53.4
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=7d
    volumes:
      - ../prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
    ports: ["9090:9090"]
    restart: unless-stopped

  grafana:
    image: grafana/grafana:11.6.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/var/lib/grafana/dashboards:ro
    ports: ["3000:3000"]
    restart: unless-stopped
    depends_on: [prometheus]

  # docker compose --profile load run --rm k6
  k6:
    image: grafana/k6:0.57.0
    profiles: [load]
    environment:
      BASE_URL: http://nginx:8080
    volumes:
      - ../../e2e:/e2e:ro
    command: ["run", "/e2e/load.js"]
    depends_on: [nginx]

  # docker compose --profile load run --rm bench
  bench:
    image: ${MYDATASTORE_IMAGE:-mydatastore:dev}
    profiles: [load]
    read_only: true
    command: ["bench", "--target", "nginx:6380", "--seconds", "60"]
    depends_on: [nginx]

volumes:
  stores:
  prometheus:
