package storage

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/tools/logtool"
)

func newLogDump(c *command.CLI) *cobra.Command {
	var o logtool.DumpOptions
	cmd := &cobra.Command{
		Use:   "dump DIR|FILE",
		Short: "Print segments, indexes, checkpoints and metadata in readable form",
		Long: `Print the contents of log files in readable form: batches and records, indexes,
producer snapshots, leader epochs, checkpoints, the manifest and the decoded
metadata log.

With -o json, each line is one JSON object. The object for a file precedes the
objects for its contents.`,
		Example: `  moldau log dump moldau-data/orders-0
  moldau log dump moldau-data/orders-0/00000000000000000000.log --records
  moldau log dump moldau-data/moldau-metadata -o json`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			// openLogPath locks the directory, which fails while a broker runs on it. The dump then
			// goes on without the lock.
			target, err := openLogPath(c, args[0], func(error) bool { return true })
			if errors.Is(err, env.ErrLocked) {
				fmt.Fprintf(c.Stderr, "moldau: %s is in use: files that change during the dump may appear corrupt, "+
					"and indexes may be out of date\n", args[0])
				target, err = logtool.OpenUnlocked(env.ReadOnlyOS{}, args[0])
			}
			if err != nil {
				return err
			}
			out := bufio.NewWriterSize(c.Stdout, 1<<16)
			err = target.Dump(o, func(it logtool.Item) error {
				err := cmd.Context().Err()
				if err == nil && c.Output == "json" {
					err = writeItemJSON(out, it)
				} else if err == nil {
					err = writeItem(out, it)
				}
				if err != nil {
					return &logtool.StopError{Err: err} // aborts the dump
				}
				return nil
			})
			err = errors.Join(err, out.Flush(), target.Close())
			if errors.Is(err, context.Canceled) {
				return nil // interrupted by the user
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&o.Records, "records", false, "print each record's key, value and headers")
	cmd.Flags().BoolVar(&o.Keys, "keys", false, "print each record's key")
	return cmd
}

// writeItem writes one item as text.
func writeItem(w io.Writer, it logtool.Item) error {
	var err error
	switch it := it.(type) {
	case logtool.FileItem:
		_, err = fmt.Fprintf(w, "%s: %s, %s\n", it.File, it.Kind, humanize.Plural(it.Bytes, "byte"))
	case logtool.BatchItem:
		_, err = fmt.Fprintln(w, formatBatch(it))
	case logtool.RecordItem:
		_, err = fmt.Fprintln(w, formatRecord(it))
	case logtool.CorruptItem:
		_, err = fmt.Fprintln(w, formatCorruption(it))
	case logtool.RowItem: // an entry of an index, a snapshot, a checkpoint, or Moldau's list of partitions
		var line strings.Builder
		for i, f := range it.Fields {
			if i > 0 {
				line.WriteString("  ")
			}
			fmt.Fprintf(&line, "%s %v", f.Name, f.Value)
		}
		_, err = fmt.Fprintln(w, "  "+strings.ReplaceAll(line.String(), "\n", "\n  "))
	case logtool.MetadataItem:
		var b []byte
		if b, err = json.Marshal(it.Record); err == nil {
			_, err = fmt.Fprintf(w, "    %s %s\n", it.Type, b)
		}
	}
	return err
}

func formatBatch(b logtool.BatchItem) string {
	// Byte is the position of the batch in its segment, and Bytes is its size.
	line := fmt.Sprintf("  byte %d  offsets %d-%d  epoch %d  %s  %s  %s  %s", b.Byte, b.Base, b.Last, b.Epoch,
		humanize.Plural(int64(b.Records), "record"), humanize.Plural(int64(b.Bytes), "byte"),
		b.Codec, formatTimestamp(b.MaxTimestamp))
	if b.LogAppendTime {
		line += " (log append time)"
	}
	if b.ProducerID >= 0 {
		line += fmt.Sprintf("  producer %d epoch %d sequence %d", b.ProducerID, b.ProducerEpoch, b.BaseSequence)
	}
	if b.Transactional {
		line += "  transactional"
	}
	if b.Control {
		line += "  control"
	}
	return line
}

// formatTimestamp formats t in UTC, or returns "-" if there is no timestamp.
func formatTimestamp(t moldau.Timestamp) string {
	if t < 0 {
		return "-"
	}
	return time.UnixMilli(int64(t)).UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

func formatRecord(r logtool.RecordItem) string {
	line := fmt.Sprintf("    offset %d  %s  key %s", r.Offset, formatTimestamp(r.Timestamp), quoteOrNull(r.Key))
	// Bytes is the size of the value, or -1 if it is null. Value is also nil if it was not
	// requested.
	if r.Value != nil || r.Bytes < 0 {
		line += "  value " + quoteOrNull(r.Value)
	} else {
		line += "  value of " + humanize.Plural(int64(r.Bytes), "byte")
	}
	for _, h := range r.Headers {
		line += fmt.Sprintf("  %s=%s", command.Printable(string(h.Key)), quoteOrNull(&h.Value))
	}
	return line
}

// quoteOrNull returns b as a quoted string, or the unquoted word null.
func quoteOrNull(b *logtool.Content) string {
	if b == nil || *b == nil {
		return "null"
	}
	return strconv.Quote(string(*b))
}

// formatCorruption describes bytes that cannot be decoded. An unknown position or offset is -1.
func formatCorruption(b logtool.CorruptItem) string {
	line := "  !!"
	if b.Byte >= 0 {
		line += fmt.Sprintf(" bytes %d to %d", b.Byte, b.End)
	}
	if b.Offset >= 0 {
		line += fmt.Sprintf(" starting at offset %d", b.Offset)
	}
	return line + ": " + b.Reason
}

// writeItemJSON writes one item as a line of JSON.
func writeItemJSON(w io.Writer, it logtool.Item) error {
	var v any = it
	switch it := it.(type) {
	case logtool.RowItem:
		return writeRowJSON(w, it)
	case logtool.RecordItem:
		v = recordJSON(it)
	}
	b, err := json.Marshal(v)
	if err == nil {
		_, err = w.Write(append(b, '\n'))
	}
	return err
}

func writeRowJSON(w io.Writer, r logtool.RowItem) error {
	var line bytes.Buffer
	for i, f := range r.Fields {
		name, err := json.Marshal(f.Name)
		if err != nil {
			return err
		}
		value, err := json.Marshal(f.Value)
		if err != nil {
			return err
		}
		if i == 0 {
			line.WriteByte('{')
		} else {
			line.WriteByte(',')
		}
		line.Write(name)
		line.WriteByte(':')
		line.Write(value)
	}
	line.WriteString("}\n")
	_, err := w.Write(line.Bytes())
	return err
}

// dumpedRecord is a record in the output of `log dump -o json`. A key or value is a string if it is
// valid UTF-8, and otherwise an object with its base64 form.
type dumpedRecord struct {
	logtool.RecordItem
	Key     any            `json:"key,omitempty"`
	Value   any            `json:"value,omitempty"`
	Headers []dumpedHeader `json:"headers,omitempty"`
}

type dumpedHeader struct {
	Key   any `json:"key"`
	Value any `json:"value"`
}

func recordJSON(r logtool.RecordItem) dumpedRecord {
	d := dumpedRecord{RecordItem: r, Key: jsonContent(r.Key), Value: jsonContent(r.Value)}
	for _, h := range r.Headers {
		d.Headers = append(d.Headers, dumpedHeader{jsonContent(&h.Key), jsonContent(&h.Value)})
	}
	return d
}

// jsonContent returns b as a string if it is valid UTF-8, and otherwise as {"base64": ...}.
func jsonContent(b *logtool.Content) any {
	switch {
	case b == nil || *b == nil:
		return nil
	case utf8.Valid(*b):
		return string(*b)
	}
	return map[string]string{"base64": base64.StdEncoding.EncodeToString(*b)}
}
