#!/usr/bin/env bash
# kafka-python discards a response if the broker has closed the connection by the time that it reads.
# Kafka closes the connection right after it rejects a login, so a client on a busy machine reports a
# disconnect instead of the wrong password.
#
# Versions: kafka-python 3.0.13, Apache Kafka 4.3.1. The script needs Java, Maven and Python.
#
# Expected: SaslAuthenticationFailedError with the broker's message, however late the client reads.
#
# Observed, with a log handler that delays the client's I/O thread after each request:
#
#   delay 0.5 s: login error reported: False, disconnect reported: True
#   delay 0 s: login error reported: True, disconnect reported: True
#
# The second line depends on a race, so the script does not check it.
set -euo pipefail
dir=$(mktemp -d)
broker=
trap '[ -z "$broker" ] || { kill -9 "$broker"; wait "$broker" || true; } 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"

cat >pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>findings</groupId><artifactId>login</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>4.3.1</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
XML
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib
python3 -m venv venv
venv/bin/pip install -q kafka-python==3.0.13

read -r client internal controller < <(python3 -c 'import socket; print(*[s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]])')
cat >server.properties <<PROPERTIES
node.id=1
process.roles=broker,controller
log.dirs=$dir/data
listeners=CLIENT://127.0.0.1:$client,INTERNAL://127.0.0.1:$internal,CONTROLLER://127.0.0.1:$controller
listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=INTERNAL
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:$controller
sasl.enabled.mechanisms=PLAIN
listener.name.client.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="right";
PROPERTIES
java -cp 'lib/*' kafka.tools.StorageTool format -t AAAAAAAAAAAAAAAAAAAAAg -c server.properties >format.log 2>&1
java -Xmx512m -cp 'lib/*' kafka.Kafka server.properties >broker.log 2>&1 &
broker=$!
until grep -qs 'Kafka Server started' broker.log; do kill -0 "$broker"; sleep 1; done

cat >login.py <<'PYTHON'
import logging, sys, time
from kafka import KafkaProducer

address, delay, messages = sys.argv[1], float(sys.argv[2]), []

class Recorder(logging.Handler):
    def emit(self, record):
        messages.append(record.getMessage())
        if record.name == "kafka.net.transport" and ": sent " in messages[-1]:
            time.sleep(delay)

logging.basicConfig(level=logging.DEBUG, handlers=[Recorder()])
try:
    KafkaProducer(bootstrap_servers=address, security_protocol="SASL_PLAINTEXT", sasl_mechanism="PLAIN",
                  sasl_plain_username="alice", sasl_plain_password="wrong")
except Exception as error:
    messages.append(repr(error))
log = "\n".join(messages)
print(f"delay {delay:g} s: login error reported: {'Invalid username or password' in log}, disconnect reported: {'socket disconnected' in log}")
PYTHON
for delay in 0.5 0; do venv/bin/python login.py "127.0.0.1:$client" "$delay"; done | tee output
grep -qx 'delay 0.5 s: login error reported: False, disconnect reported: True' output
