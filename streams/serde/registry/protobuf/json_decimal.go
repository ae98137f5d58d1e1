package protobuf

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// decimalName is the message in which Confluent's serializers and Kafka Connect put a decimal number.
// Protobuf's JSON mapping has no way to convert a message, so the decimals are replaced in its text.
const decimalName = "confluent.type.Decimal"

// decimalBytesMax limits the text of a number, because its conversion takes quadratic time. A longer
// decimal keeps its fields.
const decimalBytesMax = 1000

// decimalFields is the JSON mapping of a decimal. The number is Value divided by ten to the power of Scale.
type decimalFields struct {
	Value     []byte `json:"value"` // big-endian two's complement
	Precision uint32 `json:"precision"`
	Scale     int32  `json:"scale"`
}

// isDecimal also checks the fields, because a schema may declare its own message of that name.
func isDecimal(m protoreflect.MessageDescriptor) bool {
	has := func(name protoreflect.Name, kind protoreflect.Kind) bool {
		f := m.Fields().ByName(name)
		return f != nil && f.Kind() == kind && !f.IsList()
	}
	return m.FullName() == decimalName && m.Fields().Len() == 3 && has("value", protoreflect.BytesKind) &&
		has("precision", protoreflect.Uint32Kind) && has("scale", protoreflect.Int32Kind)
}

// decimalToNumber converts the fields of a decimal to a JSON number with all digits of its scale.
// text is never null, because the codec omits a message field that is not set.
func decimalToNumber(text []byte) ([]byte, error) {
	var d decimalFields
	if err := json.Unmarshal(text, &d); err != nil {
		return nil, err
	}
	const bytesMax = decimalBytesMax / 3 // a byte has fewer than three digits
	if len(d.Value) > bytesMax {
		return text, nil
	}
	unscaled := new(big.Int).SetBytes(d.Value)
	if len(d.Value) > 0 && int8(d.Value[0]) < 0 { // the sign bit is set
		unscaled.Sub(unscaled, powerOf256(len(d.Value)))
	}
	const plainScaleMax = 40 // more leading zeros would be hard to count
	if d.Scale < 0 || d.Scale > plainScaleMax {
		return fmt.Appendf(nil, "%de%d", unscaled, -int64(d.Scale)), nil
	}
	divisor := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(d.Scale)), nil /* modulus */)
	return []byte(new(big.Rat).SetFrac(unscaled, divisor).FloatString(int(d.Scale))), nil
}

// numberToDecimal converts a JSON number, or a string with one, to the fields of a decimal. The scale is the
// number of digits after the point, so nothing is rounded. An object or null is returned unchanged.
func numberToDecimal(text []byte) ([]byte, error) {
	if text[0] == '{' || string(text) == "null" {
		return text, nil
	}
	var number json.Number
	if len(text) > decimalBytesMax || json.Unmarshal(text, &number) != nil {
		return nil, fmt.Errorf("%.40s is not a decimal number of at most %d characters", text, decimalBytesMax)
	}
	mantissa, exponentText, hasExponent := strings.Cut(strings.ToLower(number.String()), "e")
	if !hasExponent {
		exponentText = "0"
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	exponent, err := strconv.ParseInt(exponentText, 10, 64)
	scale := int64(len(fraction)) - exponent
	if err != nil || scale != int64(int32(scale)) {
		return nil, fmt.Errorf("the exponent of the decimal %.40s is out of range", text)
	}
	unscaled, _ := new(big.Int).SetString(whole+fraction, 10) // these are the digits of a JSON number
	return json.Marshal(decimalFields{
		Value:     twosComplement(unscaled),
		Precision: uint32(len(strings.TrimPrefix(unscaled.String(), "-"))),
		Scale:     int32(scale),
	})
}

// twosComplement returns the fewest big-endian bytes that hold n and its sign.
func twosComplement(n *big.Int) []byte {
	if n.Sign() >= 0 {
		return n.FillBytes(make([]byte, n.BitLen()/8+1))
	}
	length := new(big.Int).Not(n).BitLen()/8 + 1
	return new(big.Int).Add(n, powerOf256(length)).FillBytes(make([]byte, length))
}

func powerOf256(exponent int) *big.Int { return new(big.Int).Lsh(big.NewInt(1), uint(8*exponent)) }

// replaceDecimals returns the JSON of a message of type m, with the result of convert in place of each
// decimal. It does not look inside an Any or an extension.
func replaceDecimals(
	text []byte, m protoreflect.MessageDescriptor, convert func([]byte) ([]byte, error),
) ([]byte, error) {
	r := decimalReplacer{text: text, decoder: json.NewDecoder(bytes.NewReader(text)), convert: convert}
	if err := r.visitMessage(m, 0 /* depth */); err != nil {
		return nil, err
	}
	return append(r.result, text[r.copied:]...), nil
}

// decimalReplacer reads the JSON of a message once.
type decimalReplacer struct {
	text    []byte
	decoder *json.Decoder
	convert func([]byte) ([]byte, error)

	result []byte
	copied int // the bytes of text that result covers
}

// visitMessage reads the next value. m is nil if that is no message.
func (r *decimalReplacer) visitMessage(m protoreflect.MessageDescriptor, depth int) error {
	switch {
	case m != nil && isDecimal(m):
		return r.replaceNext()
	case m == nil, depth > depthMax, m.ParentFile().Package() == "google.protobuf":
		return r.skip()
	}
	return r.visitMembers('{', func(name string) error {
		field := m.Fields().ByJSONName(name)
		if field == nil {
			field = m.Fields().ByTextName(name)
		}
		switch {
		case field == nil:
			return r.skip()
		case field.IsMap():
			values := field.MapValue().Message()
			return r.visitMembers('{', func(string) error { return r.visitMessage(values, depth+1) })
		case field.IsList():
			return r.visitMembers('[', func(string) error { return r.visitMessage(field.Message(), depth+1) })
		}
		return r.visitMessage(field.Message(), depth+1)
	})
}

// visitMembers calls visit before each value of the next object or array, which opening begins. The
// elements of an array have no name. It skips any other value, and leaves the error to the JSON mapping.
func (r *decimalReplacer) visitMembers(opening byte, visit func(name string) error) error {
	next := bytes.TrimLeft(r.text[r.decoder.InputOffset():], ":, \t\r\n")
	if len(next) == 0 || next[0] != opening {
		return r.skip()
	}
	if _, err := r.decoder.Token(); err != nil {
		return err
	}
	for r.decoder.More() {
		name := ""
		if opening == '{' {
			token, err := r.decoder.Token()
			if err != nil {
				return err
			}
			name, _ = token.(string) // the decoder rejects any other name
		}
		if err := visit(name); err != nil {
			return err
		}
	}
	_, err := r.decoder.Token()
	return err
}

func (r *decimalReplacer) skip() error { return r.decoder.Decode(new(json.RawMessage)) }

func (r *decimalReplacer) replaceNext() error {
	var value json.RawMessage
	if err := r.decoder.Decode(&value); err != nil {
		return err
	}
	replacement, err := r.convert(value)
	if err != nil {
		return err
	}
	end := int(r.decoder.InputOffset())
	r.result = append(r.result, r.text[r.copied:end-len(value)]...)
	r.result = append(r.result, replacement...)
	r.copied = end
	return nil
}
