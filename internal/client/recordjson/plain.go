package recordjson

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"
	"uuid"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/streams/serde"
)

// decodePlain decodes b in a format that has neither a schema nor a window.
func decodePlain(format Format, b []byte) Field {
	if size := format.fixedBytes(); size > 0 && len(b) != size {
		return undecoded(b, fmt.Errorf("the data has %d bytes, but %s has %d", len(b), format, size))
	}
	f := Field{Bytes: b, Format: format}
	var err error
	switch format {
	case Raw:
		return rawField(b)
	case Base64: // as for Text, the JSON form is made from f.Bytes only when it is needed
	case Text:
		if !utf8.Valid(b) {
			err = jsonvalue.ErrNotUTF8
		}
	case JSON:
		f.JSON, err = compact(b)
	case Hex:
		f.JSON = quote(hex.EncodeToString(b))
	case Int16:
		f.JSON = strconv.AppendInt(nil, int64(int16(binary.BigEndian.Uint16(b))), 10)
	case Int32:
		f.JSON = strconv.AppendInt(nil, int64(int32(binary.BigEndian.Uint32(b))), 10)
	case Int64:
		f.JSON = strconv.AppendInt(nil, int64(binary.BigEndian.Uint64(b)), 10)
	case Float32:
		f.JSON, err = marshalFloat(math.Float32frombits(binary.BigEndian.Uint32(b)))
	case Float64:
		f.JSON, err = marshalFloat(math.Float64frombits(binary.BigEndian.Uint64(b)))
	case UUID:
		f.JSON = quote(uuid.UUID(b).String())
	default:
		err = fmt.Errorf("unknown format %q", format)
	}
	if err != nil {
		return undecoded(b, err)
	}
	return f
}

// fixedBytes returns the size of all data of this format, or 0.
func (f Format) fixedBytes() int {
	switch f {
	case Int16:
		return 2
	case Int32, Float32:
		return 4
	case Int64, Float64:
		return 8
	case UUID:
		return 16
	}
	return 0
}

// marshalFloat writes the numbers that JSON lacks as strings, as Avro and Protobuf do.
func marshalFloat[F float32 | float64](v F) ([]byte, error) {
	switch {
	case math.IsNaN(float64(v)):
		return quote("NaN"), nil
	case math.IsInf(float64(v), 1):
		return quote("Infinity"), nil
	case math.IsInf(float64(v), -1):
		return quote("-Infinity"), nil
	}
	return marshal(v)
}

// encodePlain encodes text in a format that has neither a schema nor a window. The result is not nil
// without an error.
func encodePlain(format Format, text []byte) ([]byte, error) {
	if format == JSON {
		_, err := compact(text)
		return text, err
	}
	word := strings.TrimSpace(string(text))
	switch format {
	case "", Auto, Raw, Text:
		return append([]byte{}, text...), nil
	case Base64:
		return base64.StdEncoding.AppendDecode([]byte{}, []byte(word))
	case Hex:
		return hex.AppendDecode([]byte{}, []byte(strings.Join(strings.Fields(word), "")))
	case Int16, Int32, Int64:
		size := format.fixedBytes()
		n, err := strconv.ParseInt(word, 10, 8*size)
		return binary.BigEndian.AppendUint64(nil, uint64(n))[8-size:], numberError(format, word, err)
	case Float32:
		x, err := strconv.ParseFloat(word, 32)
		b, _ := serde.Float32.Append(nil, float32(x)) // it cannot fail
		return b, numberError(format, word, err)
	case Float64:
		x, err := strconv.ParseFloat(word, 64)
		b, _ := serde.Float64.Append(nil, x) // it cannot fail
		return b, numberError(format, word, err)
	case UUID:
		id, err := serde.UUID[[16]byte]().Decode([]byte(word))
		return id[:], err
	case Internal:
		return nil, errors.New("decoded records of internal topics cannot be encoded again")
	}
	return nil, fmt.Errorf("unknown format %q; use %s", format, FormatHelp)
}

func numberError(format Format, word string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%.40q is not a valid %s", word, format)
}
