#!/usr/bin/env bash
# In the registry's wire format, a Protobuf record names its type by the indexes of the message and of
# those around it. A map field generates a nested message for its entries. Confluent's Python client
# counts that message and its JavaScript client does not, so one reads the other's record as another type.
#
# Versions: confluent-kafka 2.16.2, @confluentinc/schemaregistry 1.10.1. The script needs Python and Node.js.
#
# Expected: the JavaScript client reads an Event.Paid of the Python client as that type, or fails.
#
# Observed, for a message Event that declares a map, then Paid, then Refunded:
#
#   Python writes shop.Event.Paid as 04 00 02 08 05
#   JavaScript reads shop.Event.Refunded with 5 cents
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

python3 -m venv venv
venv/bin/pip install -q 'confluent-kafka[protobuf,schemaregistry]==2.16.2' grpcio-tools==1.86.1
npm install --silent --no-audit --no-fund @confluentinc/schemaregistry@1.10.1

cat >event.proto <<'PROTO'
syntax = "proto3";
package shop;
message Event {
  map<string, string> labels = 1;
  message Paid { int32 cents = 1; }
  message Refunded { int32 cents = 1; }
}
PROTO
venv/bin/python -m grpc_tools.protoc -I. --python_out=. event.proto

cat >write.py <<'PYTHON'
import json
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from event_pb2 import Event

registry = SchemaRegistryClient.new_client({"url": "mock://"})
serializer = ProtobufSerializer(Event.Paid, registry, {"subject.name.strategy.type": "TOPIC"})
data = serializer(Event.Paid(cents=5), SerializationContext("events", MessageField.VALUE))
schema = registry.get_latest_version("events-value").schema.schema_str
with open("record.json", "w") as out:
    json.dump({"schema": schema, "data": data.hex()}, out)
print("Python writes shop.Event.Paid as", data[5:].hex(" "))
PYTHON

cat >read.js <<'JS'
const sr = require('@confluentinc/schemaregistry')
const record = require('./record.json')

async function main() {
  const registry = sr.SchemaRegistryClient.newClient({ baseURLs: ['mock://'] })
  const id = await registry.register('events-value', { schemaType: 'PROTOBUF', schema: record.schema })
  const data = Buffer.from(record.data, 'hex')
  data.writeInt32BE(id, 1)
  const deserializer = new sr.ProtobufDeserializer(registry, sr.SerdeType.VALUE, {})
  const message = await deserializer.deserialize('events', data)
  console.log('JavaScript reads', message.$typeName, 'with', message.cents, 'cents')
}
main()
JS

{ venv/bin/python write.py; node read.js; } | tee output
grep -qx 'JavaScript reads shop.Event.Refunded with 5 cents' output
