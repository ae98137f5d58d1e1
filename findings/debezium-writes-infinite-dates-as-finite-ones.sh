#!/usr/bin/env bash
# Debezium 3.7.1 writes PostgreSQL's dates infinity and -infinity as arbitrary numbers of days.
#
# Steps: a table has a date column with both values. Debezium's embedded engine takes a snapshot of it.
#
# Expected: values that a consumer can recognize, such as the limits of an int32. For timestamps
# in microseconds, Debezium writes the limits of an int64.
# Observed: two numbers that are neither limits nor each other's negation. They are valid values of
# io.debezium.time.Date, about 5.9 million years from 1970:
#
#   {"id":1,"day":2146033979}
#   {"id":2,"day":-2147472691}
#
# Usage: debezium-writes-infinite-dates-as-finite-ones.sh [VERSION]    (default 3.7.1.Final)
# Needs Java 25, Maven and Debian's postgresql, and takes under a minute. Exits with 1 if the output differs.
set -euo pipefail
version=${1:-3.7.1.Final}
bin=$(dirname "$(printf '%s\n' /usr/lib/postgresql/*/bin/initdb | tail -n 1)")
dir=$(mktemp -d)
cd "$dir"
as_owner=()
if [ "$(id -u)" = 0 ]; then # PostgreSQL refuses to run as root
  chown nobody "$dir"
  as_owner=(setpriv --reuid nobody --regid nogroup --clear-groups)
fi
trap '"${as_owner[@]}" "$bin/pg_ctl" -s -D data -m immediate stop || true; rm -rf "$dir"' EXIT

cat >pom.xml <<XML
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>findings</groupId><artifactId>dates</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>io.debezium</groupId><artifactId>debezium-embedded</artifactId><version>$version</version></dependency>
    <dependency><groupId>io.debezium</groupId><artifactId>debezium-connector-postgres</artifactId><version>$version</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-nop</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
XML
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib

port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
"${as_owner[@]}" "$bin/initdb" --username=postgres --auth=trust --no-sync --no-locale --encoding=UTF8 data >/dev/null
"${as_owner[@]}" "$bin/pg_ctl" -s -w -D data -l data/log -o "-p $port -k $dir -c wal_level=logical" start
"$bin/psql" -q -h 127.0.0.1 -p "$port" -U postgres -c \
  "CREATE TABLE t (id int PRIMARY KEY, day date); INSERT INTO t VALUES (1, 'infinity'), (2, '-infinity')"

cat >Dates.java <<'JAVA'
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.StringReader;
import java.util.Properties;

public class Dates {
    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        properties.load(new StringReader("""
            name=dates
            connector.class=io.debezium.connector.postgresql.PostgresConnector
            offset.storage=org.apache.kafka.connect.storage.MemoryOffsetBackingStore
            bootstrap.servers=127.0.0.1:1
            database.hostname=127.0.0.1
            database.user=postgres
            database.dbname=postgres
            topic.prefix=dates
            plugin.name=pgoutput
            converter.schemas.enable=false
            """));
        properties.put("database.port", args[0]);
        DebeziumEngine.create(Json.class).using(properties).notifying(event -> {
            String row = event.value().replaceAll(".*\"after\":(\\{.*?}).*", "$1");
            System.out.println(row);
            if (row.startsWith("{\"id\":2")) {
                Runtime.getRuntime().halt(0);
            }
        }).using((isSuccess, message, error) -> {
            System.out.println(message);
            Runtime.getRuntime().halt(1);
        }).build().run();
    }
}
JAVA
timeout 120 java -Duser.timezone=UTC -XX:TieredStopAtLevel=1 -cp 'lib/*' Dates.java "$port" | tee output
diff - output <<'TEXT'
{"id":1,"day":2146033979}
{"id":2,"day":-2147472691}
TEXT
