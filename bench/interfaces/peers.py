"""What a user would write instead of a command of Moldau. The argument names the function to run."""

import asyncio
import csv
import hmac
import io
import json
import os
import sys
import threading
import time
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


def is_signed_by_stripe(header: str, body: bytes, secret: bytes) -> bool:
    fields = dict(field.split("=", 1) for field in header.split(","))
    expected = hmac.digest(secret, fields["t"].encode() + b"." + body, "sha256").hex()
    return hmac.compare_digest(expected, fields["v1"]) and abs(time.time() - int(fields["t"])) < 300


def receive_webhooks() -> None:
    from aiohttp import web

    producer = confluent_kafka.Producer({**CONFIG, "enable.idempotence": True})
    topic, secret = os.environ["OUT"], os.environ["STRIPE_SECRET"].encode()

    def poll() -> None:
        while True:
            producer.poll(1)

    async def receive(request: web.Request) -> web.Response:
        body = await request.read()
        if not is_signed_by_stripe(request.headers["Stripe-Signature"], body, secret):
            return web.Response(status=401)
        loop = asyncio.get_running_loop()
        failure: asyncio.Future[object] = loop.create_future()

        def report(error: object, _: object) -> None:
            loop.call_soon_threadsafe(failure.set_result, error)

        producer.produce(topic, body, orjson.loads(body)["id"], on_delivery=report)
        return web.Response(status=503 if await failure else 200)

    threading.Thread(target=poll, daemon=True).start()
    app = web.Application()
    app.router.add_post("/hooks/stripe", receive)
    host, port = os.environ["ADDRESS"].split(":")
    web.run_app(app, host=host, port=int(port), access_log=None, print=None)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
