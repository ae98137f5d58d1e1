package records

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/streams/serde/registry"
)

// encodingFlags say how to encode or decode the keys or the values.
type encodingFlags struct {
	part                    string // "key" or "value"
	format, schema, message string
}

const encodingHelp = `--value-schema encodes JSON values with a registered Avro, Protobuf or JSON schema:
  latest                 the latest version of the subject TOPIC-value
  SUBJECT, SUBJECT@3     the latest or the third version of a subject
  42                     a schema ID
--value-format encodes them as one of the formats of 'moldau consume', such as int64.
Keys have the same flags.`

func (e *encodingFlags) register(cmd *cobra.Command, part string) {
	e.part = part
	f := cmd.Flags()
	f.StringVar(&e.format, part+"-format", "", "encode "+part+"s in this format, such as int64, hex or json")
	f.StringVar(&e.schema, part+"-schema", "", "encode "+part+"s with this schema: latest, SUBJECT[@VERSION] or an ID")
	f.StringVar(&e.message, part+"-message", "", "Protobuf message of the "+part+"s (default: the schema's first)")
}

func (e *encodingFlags) registerForDecoding(cmd *cobra.Command, part string) {
	e.part = part
	f := cmd.Flags()
	f.StringVar(&e.format, part+"-format", "", "decode "+part+"s in this format instead of detecting it")
	f.StringVar(&e.schema, part+"-schema", "",
		"schema of "+part+"s that have no schema ID: latest, SUBJECT[@VERSION] or an ID")
	f.StringVar(&e.message, part+"-message", "", "Protobuf message of such "+part+"s (default: the schema's first)")
}

// decoding is like encoding, but a schema is named only for data that may lack its ID.
func (e encodingFlags) decoding() (recordjson.Format, registry.Selector, error) {
	encoding, err := e.encoding()
	if e.schema != "" || e.message != "" {
		encoding.Format = encoding.Format.WithInner(recordjson.Bare)
	}
	return encoding.Format, encoding.Schema, err
}

func (e encodingFlags) encoding() (recordjson.Encoding, error) {
	format, err := recordjson.ParseFormat(e.format)
	if err != nil {
		return recordjson.Encoding{}, command.Usagef("--%s-format: %v", e.part, err)
	}
	if e.schema != "" || e.message != "" {
		format = cmp.Or(format, recordjson.Registry)
		if !format.HasSchema() {
			return recordjson.Encoding{}, command.Usagef("--%s-format %s has no schema", e.part, format)
		}
	}
	selector := parseSelector(e.schema)
	selector.Message = e.message
	return recordjson.Encoding{Format: format, Schema: selector}, nil
}

func parseSelector(text string) registry.Selector {
	if _, err := strconv.ParseUint(text, 10, 64); err == nil {
		return registry.Selector{ID: text}
	}
	if text == "latest" {
		return registry.Selector{} // the latest version of the topic's subject
	}
	if at := strings.LastIndexByte(text, '@'); at >= 0 {
		version, err := strconv.Atoi(text[at+1:]) // 0 for "latest", as a Selector expects
		if (err == nil && version > 0) || text[at+1:] == "latest" {
			return registry.Selector{Subject: text[:at], Version: version}
		}
	}
	return registry.Selector{Subject: text}
}
