#!/usr/bin/env bash
# The share consumer of confluent-kafka 2.16.2 (librdkafka 2.16.0), a preview, can neither limit the
# records that it locks nor renew their locks.
#
# Apache Kafka's Java client has share.acquire.mode=record_limit (KIP-1206) and the acknowledgement
# RENEW (KIP-1222). This client has neither. With max.poll.records=1, a broker therefore locks a whole
# produced batch for it, and the locks of a batch of slow jobs expire before the jobs are done.
#
# Observed output:
#   share.acquire.mode: No such configuration property: "share.acquire.mode"
#   acknowledgements: ['ACCEPT', 'RELEASE', 'REJECT']
#
# The script checks the client's interface and needs no broker. It fails if the output changes.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir"
"$dir/bin/pip" install --quiet confluent-kafka==2.16.2
"$dir/bin/python" - <<'PYTHON'
from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

try:
    ShareConsumer({"group.id": "jobs", "share.acquire.mode": "record_limit"}).close()
    answer = "accepted"
except KafkaException as e:
    answer = e.args[0].str()
types = [t.name for t in AcknowledgeType]
print("share.acquire.mode:", answer)
print("acknowledgements:", types)
assert answer.startswith("No such configuration property") and types == ["ACCEPT", "RELEASE", "REJECT"]
PYTHON
