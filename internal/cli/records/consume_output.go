package records

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// defaultTemplate is the default of --format.
const defaultTemplate = `%v\n`

// outputOptions are the flags that say which records to print, and how.
type outputOptions struct {
	template       string
	hasTemplate    bool
	decode         bool
	keys, values   encodingFlags
	filter, search string
}

const outputHelp = `By default, the command prints each value and decodes those that are not text: Avro,
Protobuf and JSON Schema through the registry, integers, and the records of internal
topics. --format and -o json keep the exact bytes, unless --decode, --key-format or
--value-format is given. The formats are auto, raw, text, json, base64, hex, int16,
int32, int64, float32, float64, uuid, registry and bare. A windowed key has window:,
session: or window-store: before the format of its inner key. A terminal gets control
characters and invalid text as escapes; a pipe or a file gets the bytes.

--value-schema decodes values that were written without a schema ID (the format bare),
such as plain Protobuf. latest is the latest version of the subject TOPIC-value.

--filter is a jq expression on .key, .value, .headers, .topic, .partition, .offset and
.timestamp, which are always decoded for it. .valueFormat and .valueSchema, and the same
for keys, say how. --max counts the records that pass. With --group, the offsets of the
others are committed too.`

func (o *outputOptions) register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVarP(&o.template, "format", "f", defaultTemplate, "output format for each record")
	f.Lookup("format").DefValue = "%v\n" // the help quotes it, which would double the backslash
	f.BoolVarP(&o.decode, "decode", "d", false, "decode keys and values also with --format or -o json")
	o.keys.registerForDecoding(cmd, "key")
	o.values.registerForDecoding(cmd, "value")
	f.StringVar(&o.filter, "filter", "", "print only the records for which this jq expression is true")
	f.StringVar(&o.search, "search", "", "print only the records that contain this text, in any case")
}

// errFilteredOut means that a record is not to be printed.
var errFilteredOut = errors.New("the record does not pass the filter")

// recordWriteFunc appends the output for a record to dst.
type recordWriteFunc func(dst []byte, r *kgo.Record) ([]byte, error)

// recordOutput prints and counts the records of a consumer.
type recordOutput struct {
	out        *bufio.Writer
	write      recordWriteFunc
	line       []byte // reused
	printed    int64
	isTerminal bool
}

func newRecordOutput(w io.Writer, write recordWriteFunc) recordOutput {
	return recordOutput{out: bufio.NewWriterSize(w, 64<<10), write: write, isTerminal: command.IsTerminal(w)}
}

// escapeControls keeps a record from sending commands to a terminal, or from overwriting its own text.
func escapeControls(text []byte) (safe []byte) {
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		isLayout := r == '\n' || r == '\t' || bytes.HasPrefix(text, []byte("\r\n"))
		switch {
		case r == utf8.RuneError && size == 1:
			safe = fmt.Appendf(safe, `\x%02x`, text[0])
		case unicode.IsControl(r) && !isLayout:
			safe = fmt.Appendf(safe, `\u%04x`, r) // which is also right within JSON
		default:
			safe = append(safe, text[:size]...)
		}
		text = text[size:]
	}
	return safe
}

func (o *recordOutput) print(r *kgo.Record) (err error) {
	o.line, err = o.write(o.line[:0], r)
	if errors.Is(err, errFilteredOut) {
		return nil
	}
	if err != nil {
		return command.WithLocation(fmt.Sprintf("record %d of partition %d of %s", r.Offset, r.Partition, r.Topic), err)
	}
	if o.isTerminal {
		o.line = escapeControls(o.line)
	}
	if _, err = o.out.Write(o.line); err != nil {
		return err
	}
	o.printed++
	return nil
}

// recordPrinter decodes, filters and formats records.
type recordPrinter struct {
	decoder    recordjson.Decoder
	identifier *recordjson.Identifier
	filter     *recordjson.Filter
	undecided  undecidedRecords
	template   recordFormat
	isJSON     bool
	// isRequested means that the user has asked for decoding, and isImplied that the output has the
	// default form, which is decoded as far as possible.
	isRequested, isImplied bool
	warnings               io.Writer           // nil after the first warning
	addFlagsToSuggestions  func(string) string // for the commands that a warning suggests
}

// recordWriter returns the function that appends a record to dst, as JSON or according to --format. It
// returns errFilteredOut for a record that is not to be printed.
func recordWriter(ctx context.Context, c *command.CLI, o outputOptions) (recordWriteFunc, error) {
	p := &recordPrinter{
		isJSON:                c.Output == "json",
		isImplied:             c.Output != "json" && !o.hasTemplate,
		undecided:             undecidedRecords{out: c.Stderr},
		warnings:              c.Stderr,
		addFlagsToSuggestions: c.AddFlagsToSuggestions,
	}
	var err error
	if p.template, err = parseFormat(o.template); err != nil {
		return nil, command.Usagef("--format: %v", err)
	}
	if p.decoder.Key, p.decoder.KeySchema, err = o.keys.decoding(); err != nil {
		return nil, err
	}
	if p.decoder.Value, p.decoder.ValueSchema, err = o.values.decoding(); err != nil {
		return nil, err
	}
	p.isRequested = o.decode || p.decoder.Key != "" || p.decoder.Value != ""
	if p.filter, err = recordjson.NewFilter(o.filter, o.search); err != nil {
		return nil, command.Usagef("--filter: %v", err)
	}
	if p.isImplied && p.filter.IsEmpty() {
		p.decoder.Key = recordjson.Base64 // the key is not printed, and this format needs no decoding
	}
	ctx = context.WithoutCancel(ctx) // an interrupt takes effect between polls, whose records are committed
	p.decoder.Schemas = c.Schemas(ctx)
	p.identifier = recordjson.NewIdentifier(p.decoder.Schemas)
	return func(dst []byte, r *kgo.Record) ([]byte, error) {
		return p.append(ctx, dst, r)
	}, nil
}

func (p *recordPrinter) append(ctx context.Context, dst []byte, r *kgo.Record) ([]byte, error) {
	var record recordjson.Record
	var err error
	if !p.filter.IsEmpty() {
		if record, err = p.decodeAndFilter(ctx, r); err != nil {
			return dst, err
		}
	}
	// A header can name the schema of data that looks like text.
	isDecoded := p.isRequested || (p.isImplied && (len(r.Headers) > 0 || !recordjson.IsText(r.Value)))
	if isDecoded && p.filter.IsEmpty() {
		if record, err = p.decodeAndFilter(ctx, r); err != nil {
			return dst, err
		}
	}
	switch {
	case isDecoded && p.isJSON:
		record = record.Complete()
	case p.isJSON:
		record = recordjson.Exact(r)
	case !isDecoded:
		record.Source = r
		record.Key = recordjson.Field{Bytes: r.Key}
		record.Value = recordjson.Field{Bytes: r.Value}
	}
	if p.isJSON {
		p.identifier.Identify(ctx, &record)
		return record.AppendLine(dst), nil
	}
	// The decoder leaves the format base64 as bytes, so its text is made here for the template.
	if p.decoder.Key == recordjson.Base64 && !p.isImplied {
		record.Key.JSON = base64.StdEncoding.AppendEncode(nil, r.Key)
	}
	if p.decoder.Value == recordjson.Base64 {
		record.Value.JSON = base64.StdEncoding.AppendEncode(nil, r.Value)
	}
	return p.template.append(dst, record), nil
}

func (p *recordPrinter) decodeAndFilter(ctx context.Context, r *kgo.Record) (recordjson.Record, error) {
	record := p.decoder.Skim(ctx, r)
	if err := record.SchemaError(); errors.Is(err, recordjson.ErrNamedSchema) {
		hint := "name a schema that is in the registry; see: moldau schema list"
		return record, &admin.Error{Message: err.Error(), Hint: hint, Err: err}
	}
	var err error
	switch {
	// With a filter, any failure to decode data that has a schema ID is fatal, or a group would
	// commit a record that the filter has not been able to test.
	case !p.filter.IsEmpty():
		err = record.SchemaError()
	// Without one, only a registry that is unavailable or denies access is fatal.
	case p.isRequested:
		err = record.RegistryError()
	}
	if err != nil {
		hint := command.RegistryHint + ", or choose formats without a schema, as in --key-format raw --value-format raw"
		if _, ok := errors.AsType[recordjson.DataError](err); ok {
			hint = "--filter and --search cannot test this record; read it without them, or start after it"
		}
		return record, &admin.Error{Message: err.Error(), Hint: hint, Err: err}
	}
	p.warn(r, "key", record.Key.Err)
	p.warn(r, "value", record.Value.Err)
	passes, err := p.filter.Match(ctx, record)
	if errors.Is(err, recordjson.ErrUndecided) {
		p.undecided.add(r, err)
		err = nil
	}
	if err == nil && !passes {
		err = errFilteredOut
	}
	return record, err
}

// undecidedRecords reports the first record that a filter could not test, and then each tenfold count.
type undecidedRecords struct {
	out             io.Writer
	count, reported int64
}

func (u *undecidedRecords) add(r *kgo.Record, cause error) {
	u.count++
	if u.count >= 10*u.reported {
		u.reported = u.count
		fmt.Fprintf(u.out, "moldau: left out offset %d of partition %d of %s (%s so far): %v\n",
			r.Offset, r.Partition, r.Topic, humanize.Plural(u.count, "such record"), cause)
	}
}

func (p *recordPrinter) warn(r *kgo.Record, part string, err error) {
	if err == nil || p.warnings == nil {
		return
	}
	fmt.Fprintf(p.warnings, "moldau: the %s at offset %d of partition %d of %s is not decoded: %v "+
		"(further ones are not reported)\n", part, r.Offset, r.Partition, r.Topic, err)
	if hinted, ok := errors.AsType[*admin.Error](err); ok && hinted.Hint != "" {
		fmt.Fprintf(p.warnings, "  hint: %s\n", p.addFlagsToSuggestions(hinted.Hint))
	}
	p.warnings = nil
}
