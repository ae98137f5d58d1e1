"""What a user would write instead of a command of Moldau. The argument names the function to run."""

import csv
import io
import json
import os
import sys
from collections.abc import Iterable
from pathlib import Path

import confluent_kafka
import orjson

CONFIG = {"bootstrap.servers": os.environ["BROKER"]}
SCHEMA_PREFIX = b"\0\0\0\0\1"


def produce(values: Iterable[bytes]) -> None:
    producer = confluent_kafka.Producer(CONFIG)
    topic = os.environ["OUT"]
    for value in values:
        try:
            producer.produce(topic, value)
        except BufferError:
            producer.flush()
            producer.produce(topic, value)
    producer.flush()


def produce_csv() -> None:
    with open("table.csv", newline="", encoding="utf-8") as table:
        produce(json.dumps(row).encode() for row in csv.DictReader(table))


def produce_json_schema() -> None:
    import fastjsonschema

    validate = fastjsonschema.compile(json.loads(Path("json.schema").read_text()))

    def encode(line: bytes) -> bytes:
        validate(orjson.loads(line))
        return SCHEMA_PREFIX + line

    with open("values", "rb") as lines:
        produce(map(encode, lines))


def produce_avro() -> None:
    import fastavro

    schema = fastavro.parse_schema(json.loads(Path("avro.schema").read_text()))

    def encode(line: bytes) -> bytes:
        encoded = io.BytesIO()
        fastavro.schemaless_writer(encoded, schema, orjson.loads(line))
        return SCHEMA_PREFIX + encoded.getvalue()

    with open("values", "rb") as lines:
        produce(map(encode, lines))


def consume_avro() -> None:
    import fastavro

    schema = fastavro.parse_schema(json.loads(Path("avro.schema").read_text()))
    consumer = confluent_kafka.Consumer({**CONFIG, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([confluent_kafka.TopicPartition("avro", p, 0) for p in range(6)])
    left = int(os.environ["N"])
    while left > 0:
        for message in consumer.consume(min(left, 1000)):
            encoded = io.BytesIO((message.value() or b"")[len(SCHEMA_PREFIX) :])
            value = fastavro.schemaless_reader(encoded, schema, None)
            sys.stdout.buffer.write(orjson.dumps(value) + b"\n")
            left -= 1


if __name__ == "__main__":
    globals()[sys.argv[1]]()
