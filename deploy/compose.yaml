# A cluster of three nodes: docker compose -f deploy/compose.yaml up --build
#
# Clients on the host use localhost:19092, and other containers moldau-1:9092. The first node's HTTP
# port is localhost:19644. There is no authentication, so the ports are published on loopback only.
name: moldau

x-environment: &environment
  MOLDAU_CONSOLE_LISTENER_NAME: INTERNAL # opens the console, without a login, to whoever reaches port 9644
  MOLDAU_CONTROLLER_QUORUM_VOTERS: 1@moldau-1:9093,2@moldau-2:9093,3@moldau-3:9093
  MOLDAU_CONTROLLER_LISTENER_NAMES: CONTROLLER
  MOLDAU_INTER_BROKER_LISTENER_NAME: INTERNAL
  MOLDAU_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:9094
  MOLDAU_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  MOLDAU_MIN_INSYNC_REPLICAS: "2"

x-node: &node
  build: ..
  restart: unless-stopped
  stop_grace_period: 1m
  healthcheck:
    test: [CMD, moldau, cluster, info]
    interval: 10s
    timeout: 20s

x-pipeline: &pipeline
  build: ..
  profiles: [pipeline]
  entrypoint: [moldau]
  environment:
    MOLDAU_BOOTSTRAP: moldau-1:9092,moldau-2:9092,moldau-3:9092
    GITHUB_SECRET: ${GITHUB_SECRET:-}
  volumes: ["./pipeline.yaml:/etc/moldau/pipeline.yaml:ro"]

services:
  moldau-1:
    <<: *node
    hostname: moldau-1
    environment:
      <<: *environment
      MOLDAU_NODE_ID: "1"
      MOLDAU_ADVERTISED_LISTENERS: INTERNAL://moldau-1:9092,HOST://localhost:19092
    ports: ["127.0.0.1:19092:9094", "127.0.0.1:19644:9644"]
    volumes: ["data-1:/var/lib/moldau"]
  moldau-2:
    <<: *node
    hostname: moldau-2
    environment:
      <<: *environment
      MOLDAU_NODE_ID: "2"
      MOLDAU_ADVERTISED_LISTENERS: INTERNAL://moldau-2:9092,HOST://localhost:29092
    ports: ["127.0.0.1:29092:9094", "127.0.0.1:29644:9644"]
    volumes: ["data-2:/var/lib/moldau"]
  moldau-3:
    <<: *node
    hostname: moldau-3
    environment:
      <<: *environment
      MOLDAU_NODE_ID: "3"
      MOLDAU_ADVERTISED_LISTENERS: INTERNAL://moldau-3:9092,HOST://localhost:39092
    ports: ["127.0.0.1:39092:9094", "127.0.0.1:39644:9644"]
    volumes: ["data-3:/var/lib/moldau"]

  # With --profile pipeline, these apply and run pipeline.yaml. Its hook is at localhost:18090.
  apply:
    <<: *pipeline
    command: [apply, -f, /etc/moldau/pipeline.yaml]
    depends_on:
      moldau-1: {condition: service_healthy}
      moldau-2: {condition: service_healthy}
      moldau-3: {condition: service_healthy}
  pipeline:
    <<: *pipeline
    command: [run, /etc/moldau/pipeline.yaml]
    depends_on:
      apply: {condition: service_completed_successfully}
    restart: unless-stopped
    stop_grace_period: 45s
    ports: ["127.0.0.1:18090:8090"]

volumes:
  data-1:
  data-2:
  data-3:
