package records

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	_ "time/tzdata" // for --zone on Windows and in the image
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/client/recordjson/csvrows"
	"github.com/moldau/moldau/internal/kit/timetext"
)

// anyPartition, as a record's partition, lets the partitioner choose.
const anyPartition int32 = recordjson.AnyPartition

// inputOptions are the flags that say how the input of `produce` becomes records.
type inputOptions struct {
	json, jsonArray, csv bool
	delimiter            string
	headerLine           int
	columns              []string
	decimalComma         bool
	encoding             string

	key, separator         string
	hasKey                 bool
	keyFrom, timestampFrom string
	zone, dateOrder        string
	tombstone              bool
	headers                []string
	partition              int32
	hasPartition           bool
	keys, values           encodingFlags // the format and the schema with which to encode them
}

const importHelp = `--csv reads a table with a header, and produces each row as a JSON object of strings.
With --value-schema, the schema gives the columns their types. --json-array produces each
item of an array. --key-from and --timestamp-from are expressions as for 'moldau consume
--filter', such as .value.id. Files may be compressed with gzip.`

func (o *inputOptions) register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVarP(&o.key, "key", "k", "", "key for all records")
	f.StringVarP(&o.separator, "key-separator", "K", "",
		`separator between key and value in each line, such as : or \t`)
	f.BoolVar(&o.tombstone, "tombstone", false, "produce empty values as null (tombstones)")
	f.BoolVar(&o.json, "json", false, "parse each line as a JSON record")
	f.BoolVar(&o.jsonArray, "json-array", false, "produce each item of a JSON array as a value")
	f.BoolVar(&o.csv, "csv", false, "produce each row of a CSV file with a header")
	f.StringVar(&o.delimiter, "delimiter", "",
		"character between the cells of --csv (default: a comma, semicolon or tab, whichever fits)")
	f.IntVar(&o.headerLine, "header-line", 0, "line of the header of --csv (default: the first below any title)")
	f.StringSliceVar(&o.columns, "columns", nil, "names of the columns of --csv, for a file without a header")
	f.StringVar(&o.encoding, "encoding", "", "encoding of the input, such as windows-1252 (default: UTF-8)")
	f.BoolVar(&o.decimalComma, "decimal-comma", false, "read 1,5 in a column of numbers as 1.5")
	f.StringVar(&o.keyFrom, "key-from", "", "expression for the key of each record, such as .value.id")
	f.StringVar(&o.timestampFrom, "timestamp-from", "", "expression for the timestamp of each record")
	f.StringVar(&o.zone, "zone", "", "time zone of the times that name none, such as UTC or Europe/London")
	f.StringVar(&o.dateOrder, "date-order", "", "order of dates such as 01/02/2026: dmy or mdy")
	f.StringArrayVarP(&o.headers, "header", "H", nil, "header for all records as name=value (repeatable)")
	f.Int32VarP(&o.partition, "partition", "p", anyPartition, "partition to produce to; -1 partitions by key")
	o.keys.register(cmd, "key")
	o.values.register(cmd, "value")
	cmd.MarkFlagsMutuallyExclusive("key", "key-separator", "key-from", "json")
	cmd.MarkFlagsMutuallyExclusive("csv", "json-array", "key-separator", "json")
	cmd.MarkFlagsMutuallyExclusive("timestamp-from", "json")
}

// recordInput turns an input into records.
type recordInput struct {
	inputOptions
	encoder   *recordjson.Encoder
	extractor *recordjson.Extractor
	split     []byte // the separator of the key, without its escapes
	constant  []kgo.RecordHeader
	charset   encoding.Encoding // nil takes the bytes as they are
}

// newRecordInput checks the options, and applies them to encoder. It sends no request.
func newRecordInput(o inputOptions, encoder *recordjson.Encoder) (_ *recordInput, err error) {
	in := &recordInput{inputOptions: o, encoder: encoder}
	if !o.csv && (o.delimiter != "" || o.headerLine != 0 || o.columns != nil || o.decimalComma) {
		return nil, command.Usagef("--delimiter, --header-line, --columns and --decimal-comma need --csv")
	}
	if o.encoding != "" {
		if in.charset, err = htmlindex.Get(o.encoding); err != nil {
			return nil, command.Usagef("--encoding %q is unknown; use a name such as windows-1252", o.encoding)
		}
	}
	if encoder.Key, err = o.keys.encoding(); err != nil {
		return nil, err
	}
	if encoder.Value, err = o.values.encoding(); err != nil {
		return nil, err
	}
	if encoder.Times, err = o.timeParser(); err != nil {
		return nil, err
	}
	if in.extractor, err = recordjson.NewExtractor(o.keyFrom, o.timestampFrom); err != nil {
		return nil, command.AsUsageError(err)
	}
	in.extractor.Times = encoder.Times
	in.extractor.KeyAsJSON = takesJSON(encoder.Key.Format)
	separator, err := unescape(o.separator)
	if err != nil {
		return nil, command.Usagef("--key-separator: %v", err)
	}
	in.split = []byte(separator)
	for _, h := range o.headers {
		name, value, ok := strings.Cut(h, "=")
		if !ok {
			return nil, command.Usagef("--header %q is not of the form name=value", h)
		}
		in.constant = append(in.constant, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	return in, nil
}

func takesJSON(f recordjson.Format) bool { return f == recordjson.JSON || f.HasSchema() }

func (o *inputOptions) timeParser() (p timetext.Parser, err error) {
	p.Order = timetext.Order(o.dateOrder)
	if p.Order != "" && p.Order != timetext.DayFirst && p.Order != timetext.MonthFirst {
		return p, command.Usagef("--date-order must be dmy or mdy")
	}
	if o.zone == "" {
		return p, nil
	}
	if offset, err := time.Parse("-07:00", o.zone); err == nil {
		_, seconds := offset.Zone()
		p.Zone = time.FixedZone(o.zone, seconds)
		return p, nil
	}
	if p.Zone, err = time.LoadLocation(o.zone); err != nil {
		return p, command.Usagef("--zone %q is unknown; use a name such as UTC or Europe/London, or +01:00", o.zone)
	}
	return p, nil
}

const jsonRecordHint = "to produce each JSON value as it is, leave out --json and add --value-format json; " +
	`with --json, a line is {"key": …, "value": …}`

// splitter may look up the schema of the values.
func (in *recordInput) splitter(ctx context.Context, bytesMax int64, notices io.Writer) (splitter, error) {
	switch {
	case in.csv:
		options, err := in.csvOptions(ctx, bytesMax)
		return splitCSV(options, notices), err
	case in.json: // an array is never a record
		return splitJSON(bytesMax, true /* opensArrays */, jsonRecordHint), nil
	case in.jsonArray:
		return splitJSON(bytesMax, true /* opensArrays */, "" /* hint */), nil
	case len(in.split) > 0:
		isBlank := func(text []byte) bool { return len(bytes.TrimSpace(text)) == 0 && !bytes.Contains(text, in.split) }
		return splitLines(bytesMax, isBlank), nil
	case !in.tombstone && (takesJSON(in.encoder.Value.Format) || in.keyFrom != "" || in.timestampFrom != ""):
		return splitJSON(bytesMax, false /* opensArrays */, "for a CSV file, add --csv"), nil
	}
	return splitLines(bytesMax, nil /* isOmitted */), nil
}

func (in *recordInput) csvOptions(ctx context.Context, bytesMax int64) (csvrows.Options, error) {
	o := csvrows.Options{
		HeaderLine:   in.headerLine,
		Columns:      in.columns,
		Times:        in.encoder.Times,
		DecimalComma: in.decimalComma,
		RowBytesMax:  bytesMax,
	}
	delimiter, err := unescape(in.delimiter)
	if err != nil || utf8.RuneCountInString(delimiter) > 1 || strings.ContainsAny(delimiter, "\"\r\n\x00\ufffd") {
		return o, command.Usagef(`--delimiter must be one character, such as ; or \t`)
	}
	if delimiter != "" {
		o.Delimiter, _ = utf8.DecodeRuneInString(delimiter)
	}
	writer, err := in.encoder.ValueWriter(ctx)
	if writer != nil {
		o.Fields, err = csvrows.FieldsOf(writer, in.encoder.Value.Schema.Message)
	}
	return o, err
}

// parse sets r to the record for text, to which it may refer.
func (in *recordInput) parse(ctx context.Context, text []byte, r *kgo.Record) (err error) {
	if in.json { // ignores --tombstone, because a line can have a null value
		err = in.parseObject(ctx, text, r)
	} else {
		err = in.parseText(ctx, text, r)
	}
	r.Headers = append(r.Headers, in.constant...)
	if in.hasPartition {
		r.Partition = in.partition
	}
	return err
}

func (in *recordInput) parseObject(ctx context.Context, text []byte, r *kgo.Record) error {
	object, err := recordjson.ParseObject(text)
	if err != nil {
		return &admin.Error{Message: fmt.Sprintf("not a JSON record: %v", err), Hint: jsonRecordHint, Err: err}
	}
	encoded, err := in.encoder.Encode(ctx, object)
	if err == nil {
		*r = *encoded
	}
	return err
}

// parseText parses a value, or a key, a separator and a value.
func (in *recordInput) parseText(ctx context.Context, text []byte, r *kgo.Record) error {
	r.Topic = in.encoder.Topic
	r.Partition = anyPartition
	r.Value = text
	if in.hasKey {
		r.Key = []byte(in.key)
	}
	if len(in.split) > 0 {
		key, value, ok := bytes.Cut(text, in.split)
		if !ok {
			return fmt.Errorf("the line has no key separator %q", in.split)
		}
		r.Key, r.Value = key, value
	}
	if in.tombstone && len(r.Value) == 0 {
		r.Value = nil
	}
	if err := in.extractor.Extract(ctx, r); err != nil {
		return err
	}
	return in.encoder.EncodeText(ctx, r)
}

// explain adds the flag that prevents an error of the record with this text.
func (in *recordInput) explain(err error, text []byte) error {
	var hint string
	switch {
	case errors.Is(err, timetext.ErrNoZone):
		hint = "name the zone of such times, as in --zone UTC or --zone Europe/London"
	case errors.Is(err, timetext.ErrNoOrder):
		hint = "add --date-order dmy if the day comes first, or mdy if the month does"
	case !in.jsonArray && bytes.HasPrefix(text, []byte("[")):
		hint = jsonArrayHint
	case errors.Is(err, recordjson.ErrNoKey):
		hint = fmt.Sprintf(`the record is %.200s; for records without a key, add // "" to --key-from`, text)
	default:
		return err
	}
	if hinted, ok := errors.AsType[*admin.Error](err); ok && hinted.Hint != "" {
		hint = hinted.Hint + "; " + hint
	}
	return &admin.Error{Message: err.Error(), Hint: hint, Err: err}
}
