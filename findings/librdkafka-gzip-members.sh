#!/usr/bin/env bash
# librdkafka 2.6.1 (confluent-kafka 2.6.1) reads only the first member of a gzip-compressed batch.
#
# RFC 1952 allows a gzip stream to consist of several members, and Python's gzip module reads all of
# them. Given a batch of four records in two members, librdkafka delivers the first two records,
# reports no error, and continues with the next batch. The broker here is librdkafka's mock cluster.
#
# Observed output:
#   one member:  ['0', '1', '2', '3', 'end']
#   two members: ['0', '1', 'end']
#
# The script fails if that changes.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir"
"$dir/bin/pip" install --quiet confluent-kafka==2.6.1 crc32c==2.7.1
"$dir/bin/python" - <<'PYTHON'
import gzip, socket, struct, time
from confluent_kafka import Consumer, Producer, TopicPartition
from crc32c import crc32c

producer = Producer({"test.mock.num.brokers": 1, "log_level": 0})
broker = next(iter(producer.list_topics(timeout=30).brokers.values()))


def consume_after_producing(topic, compress):
    producer.list_topics(topic, timeout=30)  # creates the topic
    plain = b"".join(bytes([14, 0, 0, 2 * i, 1, 2]) + b"%d\0" % i for i in range(4))
    payload = compress(plain)
    assert gzip.decompress(payload) == plain
    body = struct.pack(">hiqqqhii", 1, 3, 1, 1, -1, -1, -1, 4) + payload
    batch = struct.pack(">qiibI", 0, len(body) + 9, 0, 2, crc32c(body)) + body
    request = struct.pack(">hhihhhiih", 0, 3, 1, 0, -1, 1, 30000, 1, len(topic)) + topic.encode()
    request += struct.pack(">iii", 1, 0, len(batch)) + batch
    with socket.create_connection((broker.host, broker.port), 30) as conn:
        conn.sendall(struct.pack(">i", len(request)) + request)
        conn.recv(1000)
    producer.produce(topic, b"end", partition=0)
    producer.flush(30)

    consumer = Consumer({"bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": topic})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values, deadline = [], time.time() + 30
    while "end" not in values and time.time() < deadline:
        if (message := consumer.poll(1)) is not None:
            values.append(str(message.error()) if message.error() else message.value().decode())
    consumer.close()
    return values


one = consume_after_producing("one", gzip.compress)
two = consume_after_producing("two", lambda p: gzip.compress(p[:16]) + gzip.compress(p[16:]))
print("one member: ", one)
print("two members:", two)
assert one == ["0", "1", "2", "3", "end"] and two == ["0", "1", "end"]
PYTHON
