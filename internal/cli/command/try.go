package command

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// TryRecords prints what try returns for each record of a file, or of standard input for "-". It names the line of
// each record that fails, and then fails too. topic is that of the records that have none.
func TryRecords(
	ctx context.Context, c *CLI, path, topic string, try func(*kgo.Record) (lines []byte, err error),
) error {
	input := c.Stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return Usagef("--input: %v", err)
		}
		defer file.Close()
		input = file
	}
	const lineBytesMax = 64 << 20
	lines := bufio.NewScanner(DecodeByteOrderMark(input))
	lines.Buffer(nil, lineBytesMax)
	var read, failures int64
	for number := 1; lines.Scan() && ctx.Err() == nil; number++ {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		r, err := parseTriedRecord(ctx, lines.Bytes(), topic)
		if err != nil {
			return fmt.Errorf(`%s:%d: expected a record such as {"key":"k","value":{"id":1}}: %w`, path, number, err)
		}
		read++
		results, err := try(r)
		if err != nil {
			failures++
			fmt.Fprintf(c.Stderr, "%s:%d: %v\n", path, number, err)
		} else if _, err := c.Stdout.Write(results); err != nil {
			return err
		}
	}
	err := cmp.Or(lines.Err(), ctx.Err())
	switch {
	case err != nil:
		return err
	case read == 0:
		return fmt.Errorf("%s has no records", path)
	case failures > 0:
		return fmt.Errorf("%d of %s failed", failures, humanize.Plural(read, "record"))
	}
	return nil
}

// parseTriedRecord takes data with a schema as the JSON that `consume --decode` has printed.
func parseTriedRecord(ctx context.Context, line []byte, topic string) (*kgo.Record, error) {
	o, err := recordjson.ParseObject(line)
	if err != nil {
		return nil, err
	}
	encoder := recordjson.Encoder{Topic: cmp.Or(o.Topic, topic)}
	if o.KeyFormat.HasSchema() {
		encoder.Key.Format = recordjson.JSON
	}
	if o.ValueFormat.HasSchema() {
		encoder.Value.Format = recordjson.JSON
	}
	r, err := encoder.Encode(ctx, o)
	if err != nil {
		return nil, err
	}
	r.Topic = encoder.Topic
	r.Partition = max(r.Partition, 0)
	if r.Timestamp.IsZero() { // the results must not depend on the time of the test
		r.Timestamp = time.UnixMilli(0)
	}
	return r, nil
}
