"""The librdkafka client of the chaos test. See clientCommands in clients_linux_test.go."""

import faulthandler
import itertools
import json
import os
import sys
import threading
import time
import traceback
from concurrent import futures

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

bootstrap, name, history_path = sys.argv[1:]
history, history_lock = open(history_path, "w"), threading.Lock()
stop_producing, stop = threading.Event(), threading.Event()

# With the default recovery strategy, librdkafka keeps a discarded broker as the group coordinator
# after all brokers were down.
COMMON = {"bootstrap.servers": bootstrap, "metadata.recovery.strategy": "none", "reconnect.backoff.max.ms": 500,
          "socket.timeout.ms": 5000, "socket.connection.setup.timeout.ms": 2000, "topic.metadata.refresh.interval.ms": 3000}
if "CHAOS_CA" in os.environ:
    COMMON |= {"security.protocol": "SASL_SSL", "ssl.ca.location": os.environ["CHAOS_CA"], "sasl.mechanism": "SCRAM-SHA-512",
               "sasl.username": "client", "sasl.password": "client-secret"}
CONSUMER = {**COMMON, "enable.auto.commit": False, "auto.offset.reset": "earliest", "isolation.level": "read_committed",
            "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000, "fetch.queue.backoff.ms": 100}


def record(kind, **fields):
    now = time.time_ns()
    with history_lock:
        history.write(json.dumps({"kind": kind, "client": name, "from": now, "to": now, **fields}) + "\n")


def location(message):
    offset = message.offset()
    return {"topic": message.topic(), "partition": message.partition(), "offset": -1 if offset is None else offset}


class StalledError(Exception):
    """The coordinator moved before it returned the offsets, and the consumer never asks again (librdkafka issue 5586)."""


def poll(consumer, timeout):
    """Returns the next record, or None. Raises an error after which the consumer is unusable."""
    message = consumer.poll(timeout)
    if message is not None and message.error():
        if message.error().code() == KafkaError._FATAL:  # a delayed JoinGroup can fence a static member
            raise KafkaException(message.error())
        if message.error().code() in (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_LOAD_IN_PROGRESS):
            raise StalledError(message.error())
        print("poll:", message.error(), file=sys.stderr, flush=True)
        return None
    return message


def produce():
    producer = Producer({**COMMON, "enable.idempotence": True, "message.timeout.ms": 0, "debug": "eos", "request.timeout.ms": 2000})
    for n in itertools.count():
        if stop_producing.wait(0.005):
            break
        sent = {"from": time.time_ns(), "value": f"{name}/{n}"}

        def done(error, message, sent=sent):
            if error:
                print("produce:", error, file=sys.stderr, flush=True)
            record("send", result="" if error else "ok", **location(message), **sent)

        producer.produce(name + "-in", value=sent["value"], partition=n % 3, on_delivery=done)
        producer.poll(0)
    producer.flush()
    print("flushed", flush=True)


def read_until_error(consumer, group):
    uncommitted = {}

    def on_assign(_, partitions):
        uncommitted.clear()
        for p in partitions:
            record("assign", group=group, topic=p.topic, partition=p.partition)

    consumer.subscribe([name + "-in"], on_assign=on_assign)
    while not stop.is_set():
        faulthandler.dump_traceback_later(120)  # shows where the threads are if this one stalls
        # poll, unlike consume, returns no record that was fetched before a rebalance callback.
        deadline = time.monotonic() + 0.1
        while (left := deadline - time.monotonic()) > 0:
            if (m := poll(consumer, left)) is not None:
                record("read", value=m.value().decode(), **location(m))
                uncommitted[m.partition()] = m.offset() + 1
        if not uncommitted:
            continue
        offsets, began = [TopicPartition(name + "-in", p, o) for p, o in uncommitted.items()], time.time_ns()
        try:
            committed = not any(p.error for p in consumer.commit(offsets=offsets, asynchronous=False))
        except KafkaException:
            committed = False
        for p in offsets:
            record("commit", group=group, topic=p.topic, partition=p.partition, offset=p.offset,
                   result="ok" if committed else "", **{"from": began})
        if committed:
            uncommitted.clear()


def read():
    group = name + "-readers"
    while not stop.is_set():
        consumer = Consumer({**CONSUMER, "group.id": group})
        try:
            read_until_error(consumer, group)
        except StalledError as e:
            print("restarting the reader:", repr(e), file=sys.stderr, flush=True)
        consumer.close()


def send_offsets(producer, offsets, group):
    """Gives up on a call that ignores its timeout (librdkafka issue 5511). The next producer fences this one."""
    futures.ThreadPoolExecutor(1).submit(producer.send_offsets_to_transaction, offsets, group, 15).result(20)


def copy_until_error():
    group = name + "-copier"
    producer = Producer({**COMMON, "transactional.id": group, "transaction.timeout.ms": 20000, "request.timeout.ms": 2000})
    producer.init_transactions(30)
    consumer = Consumer({**CONSUMER, "group.id": group, "group.instance.id": group})
    messages = []
    # After a rebalance the consumer starts again at the committed offsets.
    consumer.subscribe([name + "-in"], on_assign=lambda *_: messages.clear())
    try:
        for n in itertools.count(1):
            messages.clear()
            deadline = time.monotonic() + 0.1
            while not messages or time.monotonic() < deadline:
                if stop.is_set():
                    return
                if (m := poll(consumer, 0.05)) is not None:
                    messages.append(m)
            producer.begin_transaction()
            for m in messages:
                producer.produce(name + "-out", value=b"copy of " + m.value(), partition=m.partition())
            offsets = {m.partition(): TopicPartition(m.topic(), m.partition(), m.offset() + 1) for m in messages}
            send_offsets(producer, list(offsets.values()), consumer.consumer_group_metadata())
            if n % 5:
                producer.commit_transaction(30)
                continue
            producer.flush(30)
            producer.abort_transaction(30)
            for m in {m.partition(): m for m in reversed(messages)}.values():
                consumer.seek(TopicPartition(m.topic(), m.partition(), m.offset()))
    finally:
        consumer.close()
        producer.purge()


def copy():
    while not stop.is_set():
        try:
            copy_until_error()
        except (KafkaException, StalledError, futures.TimeoutError) as e:
            print("restarting the copier:", repr(e), file=sys.stderr, flush=True)


def exit_on_exception(args):
    traceback.print_exception(args.exc_value)
    os._exit(1)


threading.excepthook = exit_on_exception
threads = [threading.Thread(target=loop) for loop in (produce, read, copy)]
for thread in threads:
    thread.start()
sys.stdin.readline()
stop_producing.set()
sys.stdin.read()
stop.set()
for thread in threads:
    thread.join()
history.close()
os._exit(0)  # does not wait for abandoned calls
