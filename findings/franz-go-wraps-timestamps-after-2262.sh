#!/usr/bin/env bash
# franz-go 1.22.2 returns a wrong timestamp for a record that is dated after the year 2262.
#
# A record timestamp is an int64 of milliseconds, and time.Time can hold all of them. The consumer
# converts it to int64 nanoseconds first, which wraps without an error. Such records exist where a
# producer wrote microseconds by mistake, and the wrapped value hides that mistake.
# `moldau consume` uses this client and undoes the overflow for timestamps below 2^57 ms.
#
# Steps: build a batch with one record and parse it with kgo.ProcessFetchPartition. Observed:
#
#   stored 1700000000000, read 1700000000000
#   stored 1700000000000000, read 2899545218721
#   stored 9223372036854775807, read -1
#
# The first line is the control. Needs Go. Exits with 1 if the output differs.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >main.go <<'GO'
package main

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"log"
	"math"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func main() {
	for _, stored := range []int64{1_700_000_000_000, 1_700_000_000_000_000, math.MaxInt64} {
		record := (&kmsg.Record{Length: 6}).AppendTo(nil)
		batch := (&kmsg.RecordBatch{
			Length: int32(49 + len(record)), Magic: 2, FirstTimestamp: stored, MaxTimestamp: stored,
			ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: 1, Records: record,
		}).AppendTo(nil)
		binary.BigEndian.PutUint32(batch[17:], crc32.Checksum(batch[21:], crc32.MakeTable(crc32.Castagnoli)))
		response := &kmsg.FetchResponseTopicPartition{HighWatermark: 1, RecordBatches: batch}
		fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, response, kgo.DefaultDecompressor(), nil)
		if fetched.Err != nil {
			log.Fatal(fetched.Err)
		}
		fmt.Printf("stored %d, read %d\n", stored, fetched.Records[0].Timestamp.UnixMilli())
	}
}
GO
{ go mod init finding && go get github.com/twmb/franz-go@v1.22.2 && go build -mod=mod -o parse .; } >build.log 2>&1 ||
  { cat build.log; exit 2; }

./parse | tee observed
diff - observed <<'TEXT'
stored 1700000000000, read 1700000000000
stored 1700000000000000, read 2899545218721
stored 9223372036854775807, read -1
TEXT
