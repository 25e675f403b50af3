# Three nodes, one Kafka broker and Prometheus, to try the whole on one machine. Not for production: the nodes talk in plaintext, and
# reads need no token. The ports are published on loopback only.
#
#   docker compose -f deploy/compose.yaml up --build
#   docker compose -f deploy/compose.yaml run --rm generate
#   docker compose -f deploy/compose.yaml exec hotspare-0 /usr/local/bin/hotspare status
#   docker compose -f deploy/compose.yaml kill hotspare-1
name: hotspare

x-node: &node
  image: hotspare:0.7.0
  build: {context: .., dockerfile: deploy/Dockerfile, args: [HOTSPARE_COMMIT]}
  command: [node, --config, /etc/hotspare/hotspare.toml]
  configs: [{source: hotspare, target: /etc/hotspare/hotspare.toml}]
  depends_on: {topics: {condition: service_completed_successfully}}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Above node.shutdown_timeout + node.shutdown_linger: SIGTERM hands over first.
  stop_grace_period: 45s
  restart: unless-stopped

services:
  kafka:
    image: apache/kafka:4.1.1
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
    healthcheck:
      test: [CMD, /opt/kafka/bin/kafka-broker-api-versions.sh, --bootstrap-server, "kafka:9092"]
      interval: 5s
      timeout: 10s
      retries: 20

  topics:
    image: apache/kafka:4.1.1
    command:
      [/opt/kafka/bin/kafka-topics.sh, --bootstrap-server, "kafka:9092", --create, --if-not-exists, --topic, readings, --partitions, "4"]
    depends_on: {kafka: {condition: service_healthy}}

  hotspare-0:
    <<: *node
    hostname: hotspare-0
    ports: ["127.0.0.1:7401:7401"]
    volumes: [hotspare-0:/var/lib/hotspare]
  hotspare-1:
    <<: *node
    hostname: hotspare-1
    volumes: [hotspare-1:/var/lib/hotspare]
  hotspare-2:
    <<: *node
    hostname: hotspare-2
    volumes: [hotspare-2:/var/lib/hotspare]

  generate:
    image: hotspare:0.7.0
    profiles: [load]
    command: [generate, --kafka, "kafka:9092", --topic, readings, --devices, "1000", --rate, "2000", --duration, 10m]

  prometheus:
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    configs: [{source: prometheus, target: /etc/prometheus/prometheus.yml}]
    volumes: ["./prometheus/hotspare.yml:/etc/prometheus/rules/hotspare.yml:ro"]

volumes: {hotspare-0: {}, hotspare-1: {}, hotspare-2: {}}

configs:
  hotspare:
    content: |
      [cluster]
      name = "hotspare"
      expected_slots = ["hotspare-0", "hotspare-1", "hotspare-2"]
      [peers]
      listen = "0.0.0.0:7400"
      plaintext = true      # only the containers of this file share the network
      [http]
      listen = "0.0.0.0:7401"
      metrics_listen = "0.0.0.0:7402"
      allowed_hosts = ["localhost", "127.0.0.1", "hotspare-0", "hotspare-1", "hotspare-2"]
      [auth]
      read = "open"
      [kafka]
      properties = { "bootstrap.servers" = "kafka:9092" }
      [topics]
      replication_factor = 1
      min_insync_replicas = 1
      [input]
      topic = "readings"
      [window]
      size = "1m"
      grace = "10s"
  prometheus:
    content: |
      global: {scrape_interval: 10s, evaluation_interval: 10s}
      rule_files: [/etc/prometheus/rules/hotspare.yml]
      scrape_configs:
        - job_name: hotspare
          static_configs: [{targets: ["hotspare-0:7402", "hotspare-1:7402", "hotspare-2:7402"]}]
