#!/usr/bin/env bash
# The Kafka module of Testcontainers for Node.js reports a container as started without waiting for the
# broker. It passes its wait strategy to selectWaitStrategy, which has no such parameter, and so waits a
# second time for the message "Waiting for script...". A strategy from withWaitStrategy is ignored too.
#
# Versions: @testcontainers/kafka 12.2.0. The script needs Node.js 26 or later and a Docker engine.
#
# Expected: start() fails for an image that has a shell but no broker.
#
# Observed:
#
#   started without a broker
set -euo pipefail
dir=$(mktemp -d)
trap 'docker rmi -f no-broker:8.0.0 >/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefer-offline --no-audit --no-fund --ignore-scripts @testcontainers/kafka@12.2.0

docker build -q -t no-broker:8.0.0 - >/dev/null <<'DOCKERFILE'
FROM busybox:1.37-musl
RUN mkdir -p /etc/confluent/docker && printf '#!/bin/sh\nexec sleep 60\n' >/etc/confluent/docker/run && \
    printf '#!/bin/sh\nexec sh "$@"\n' >/bin/bash && chmod +x /etc/confluent/docker/run /bin/bash
DOCKERFILE

TESTCONTAINERS_RYUK_DISABLED=true node - <<'JS'
const { KafkaContainer } = require("@testcontainers/kafka");
const { Wait } = require("testcontainers");
new KafkaContainer("no-broker:8.0.0")
  .withWaitStrategy(Wait.forListeningPorts())
  .withStartupTimeout(20000)
  .start()
  .then(async (kafka) => {
    console.log("started without a broker");
    await kafka.stop();
  });
JS
