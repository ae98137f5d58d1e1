package avro

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"uuid"
)

// printer converts Avro's binary encoding to JSON. After an error it reads only zeros. A node is a
// type of the schema, whose children are its fields, branches or item type. For a union, indexes
// has the branches by name, and kinds counts them by JSON type.
type printer struct {
	rest     []byte
	out      []byte
	bytesMax int
	err      error
}

var errTruncated = errors.New("the Avro value is truncated, or was written with another schema")

func (p *printer) fail(err error) {
	if p.err == nil {
		p.err = err
	}
	p.rest = nil
}

func (p *printer) readLong() int64 {
	v, size := binary.Varint(p.rest)
	if size <= 0 {
		p.fail(errTruncated)
		return 0
	}
	p.rest = p.rest[size:]
	return v
}

// read returns nil after an error.
func (p *printer) read(size int64) []byte {
	if size < 0 || size > int64(len(p.rest)) {
		p.fail(errTruncated)
		return nil
	}
	b := p.rest[:size]
	p.rest = p.rest[size:]
	return b
}

// readIndex reads the position of a symbol or branch.
func (p *printer) readIndex(count int) (int64, bool) {
	index := p.readLong()
	if index < 0 || index >= int64(count) {
		p.fail(fmt.Errorf("the Avro value has index %d in an enum or union of size %d", index, count))
	}
	return index, p.err == nil
}

func (p *printer) print(n *node, depth int) {
	if depth > depthMax {
		p.fail(errTooDeep)
	}
	if len(p.out) > p.bytesMax {
		p.fail(fmt.Errorf("the Avro value has more than %d bytes as JSON", p.bytesMax))
	}
	if p.err != nil {
		return
	}
	switch n.Type {
	case "null":
		p.out = append(p.out, "null"...)
	case "boolean":
		p.printBoolean()
	case "int", "long":
		p.printInteger(n)
	case "float":
		p.printFloat(p.read(4))
	case "double":
		p.printFloat(p.read(8))
	case "string":
		p.out = appendQuoted(p.out, string(p.read(p.readLong())))
	case "bytes":
		p.printBytes(n, p.read(p.readLong()))
	case "fixed":
		p.printBytes(n, p.read(int64(n.Size)))
	case "enum":
		if index, ok := p.readIndex(len(n.Symbols)); ok {
			p.out = appendQuoted(p.out, n.Symbols[index])
		}
	case "array", "map":
		p.printBlocks(n, depth)
	case "union":
		p.printUnion(n, depth)
	default:
		p.printRecord(n, depth)
	}
}

func (p *printer) printBoolean() {
	b := p.read(1)
	if p.err != nil || b[0] > 1 {
		p.fail(errTruncated)
		return
	}
	p.out = strconv.AppendBool(p.out, b[0] == 1)
}

func (p *printer) printInteger(n *node) {
	v := p.readLong()
	if n.Type == "int" && int64(int32(v)) != v {
		p.fail(fmt.Errorf("the Avro value has %d as an int", v))
	}
	if text, ok := formatTime(n.logical, v); ok {
		p.out = appendQuoted(p.out, text)
		return
	}
	p.out = strconv.AppendInt(p.out, v, 10)
}

// printFloat prints a float of 4 bytes or a double of 8. b is nil after an error.
func (p *printer) printFloat(b []byte) {
	var v float64
	switch len(b) {
	case 4:
		v = float64(math.Float32frombits(binary.LittleEndian.Uint32(b)))
	case 8:
		v = math.Float64frombits(binary.LittleEndian.Uint64(b))
	default:
		return
	}
	switch size := math.Abs(v); {
	case math.IsNaN(v):
		p.out = appendQuoted(p.out, "NaN")
	case math.IsInf(v, 1):
		p.out = appendQuoted(p.out, "Infinity")
	case math.IsInf(v, -1):
		p.out = appendQuoted(p.out, "-Infinity")
	case 1e-6 <= size && size < 1e21: // encoding/json uses no exponent in this range either
		p.out = strconv.AppendFloat(p.out, v, 'f', -1, 8*len(b))
	default:
		p.out = strconv.AppendFloat(p.out, v, 'g', -1, 8*len(b))
	}
}

func (p *printer) printBytes(n *node, b []byte) {
	if p.err != nil {
		return
	}
	switch n.logical {
	case "decimal":
		text, err := formatDecimal(b, n.Scale)
		if err != nil {
			p.fail(err)
		}
		p.out = append(p.out, text...)
	case "uuid": // logical is set only if it is valid, so b is a fixed of 16 bytes
		p.out = appendQuoted(p.out, uuid.UUID(b).String())
	case "duration":
		p.out = appendQuoted(p.out, formatDuration(b))
	default:
		p.out = appendQuoted(p.out, base64.StdEncoding.EncodeToString(b))
	}
}

func (p *printer) printRecord(n *node, depth int) {
	p.out = append(p.out, '{')
	for i, field := range n.children {
		if p.err != nil {
			return
		}
		if i > 0 {
			p.out = append(p.out, ',')
		}
		p.out = append(appendQuoted(p.out, n.Fields[i].Name), ':')
		p.print(field, depth+1)
	}
	p.out = append(p.out, '}')
}

// printBlocks prints an array or a map.
func (p *printer) printBlocks(n *node, depth int) {
	brackets := "[]"
	if n.Type == "map" {
		brackets = "{}"
	}
	p.out = append(p.out, brackets[0])
	start := len(p.out)
	for count := p.readLong(); count != 0; count = p.readLong() {
		if count < 0 { // a negative count is followed by the block's size in bytes
			count = -count
			p.readLong()
		}
		for ; count > 0 && p.err == nil; count-- {
			if len(p.out) > start {
				p.out = append(p.out, ',')
			}
			if n.Type == "map" {
				p.out = append(appendQuoted(p.out, string(p.read(p.readLong()))), ':')
			}
			p.print(n.children[0], depth+1)
		}
	}
	p.out = append(p.out, brackets[1])
}

func (p *printer) printUnion(n *node, depth int) {
	index, ok := p.readIndex(len(n.children))
	if !ok {
		return
	}
	branch := n.children[index]
	start := len(p.out)
	p.print(branch, depth+1)
	if p.err == nil && isAmbiguous(n, branch, p.out[start:]) {
		p.out = slices.Insert(p.out, start, append(appendQuoted([]byte("{"), branch.name), ':')...)
		p.out = append(p.out, '}')
	}
}

// isAmbiguous reports whether the encoder could misread text, a value of the branch, without its name.
func isAmbiguous(union, branch *node, text []byte) bool {
	if members, isObject := bytes.CutPrefix(text, []byte(`{"`)); isObject {
		firstKey, _, _ := bytes.Cut(members, []byte(`"`))
		if _, isBranch := union.indexes[string(firstKey)]; isBranch {
			return true
		}
	}
	if kind := kindOfText(text); kind == branch.kind() {
		return union.kinds[kind] > 1
	}
	return len(union.children)-union.kinds[nullKind] > 1 // the text is unusual, such as "NaN"
}

func kindOfText(text []byte) jsonKind {
	switch text[0] {
	case 'n':
		return nullKind
	case 't', 'f':
		return booleanKind
	case '"':
		return stringKind
	case '[':
		return arrayKind
	case '{':
		return objectKind
	}
	return numberKind
}

// appendQuoted appends s as a JSON string. Invalid UTF-8 becomes U+FFFD.
func appendQuoted(dst []byte, s string) []byte {
	needsCare := func(r rune) bool { return r < ' ' || r > '~' || r == '"' || r == '\\' }
	if !strings.ContainsFunc(s, needsCare) {
		dst = append(dst, '"')
		dst = append(dst, s...)
		return append(dst, '"')
	}
	buffer := bytes.NewBuffer(dst)
	e := json.NewEncoder(buffer)
	e.SetEscapeHTML(false)
	_ = e.Encode(s) // a string cannot fail
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
}
