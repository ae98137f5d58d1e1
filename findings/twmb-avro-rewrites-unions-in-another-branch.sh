#!/usr/bin/env bash
# twmb/avro 1.11.0 changes the value of a union, without an error, if a program decodes it into an `any`
# and encodes it again with the same schema.
#
# By default a decoded union does not say which branch it came from, and the encoder chooses one that
# accepts the Go value. A timestamp thus loses its time of day to a date branch, a time of 1 ms becomes the
# long 1000000, and a map whose only key is "null" is taken for a tagged null. The option TaggedUnions
# prevents all three. Moldau's Avro serde sets it for schemas with the first two kinds of union. For the
# third, it adds a tag before it encodes the map.
#
# Steps: decode and encode three values, without and with that option. Observed, in hexadecimal:
#
#   timestamp: read 0202, wrote 0000, with tags 0202
#   time: read 0002, wrote 0280897a, with tags 0002
#   map: read 0202086e756c6c0000, wrote 00, with tags 0202086e756c6c0000
#
# Needs Go. Exits with 1 if the output differs.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"

	"github.com/twmb/avro"
)

func main() {
	show("timestamp", `[{"type":"int","logicalType":"date"},{"type":"long","logicalType":"timestamp-millis"}]`, "\x02\x02")
	show("time", `[{"type":"int","logicalType":"time-millis"},"long"]`, "\x00\x02")
	show("map", `["null",{"type":"map","values":["null","int"]}]`, "\x02\x02\x08null\x00\x00")
}

func show(name, text, payload string) {
	schema := avro.MustParse(text)
	plain := rewrite(schema, payload)
	tagged := rewrite(schema, payload, avro.TaggedUnions())
	fmt.Printf("%s: read %x, wrote %x, with tags %x\n", name, payload, plain, tagged)
}

func rewrite(schema *avro.Schema, payload string, opts ...avro.Opt) []byte {
	var value any
	if _, err := schema.Decode([]byte(payload), &value, opts...); err != nil {
		log.Fatal(err)
	}
	written, err := schema.AppendEncode(nil, &value)
	if err != nil {
		log.Fatal(err)
	}
	return written
}
GO
{ go mod init finding && go get github.com/twmb/avro@v1.11.0 && go build -mod=mod -o rewrite .; } >build.log 2>&1 ||
  { cat build.log; exit 2; }

./rewrite | tee observed
diff - observed <<'TEXT'
timestamp: read 0202, wrote 0000, with tags 0202
time: read 0002, wrote 0280897a, with tags 0002
map: read 0202086e756c6c0000, wrote 00, with tags 0202086e756c6c0000
TEXT
