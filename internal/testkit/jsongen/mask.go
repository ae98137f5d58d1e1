package jsongen

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// PlainValue is what a Mask hides. Each of its records has it once.
const PlainValue = "4111222233334444"

// Mask is a mapping that removes or changes one field, whose name it may misspell. It has no question mark
// in its path.
type Mask struct {
	Expression string

	steps        []string // of the right path: a member of the record, and then names and "[]"
	isMisspelled bool
}

// MaskedRecord is an input for a Mask.
type MaskedRecord struct {
	Key, Value         string
	HeaderName, Header string
	Fits               bool // the mask names its field, which is a string
}

// NewMask returns a random mask.
func NewMask(r *rand.Rand) Mask {
	m := Mask{steps: []string{Pick(r, []string{"value", "value", "key", "headers"})}}
	for m.steps[0] != "headers" && len(m.steps) < 4 && r.IntN(2) == 0 {
		m.steps = append(m.steps, Pick(r, []string{"who", "card", "[]"}))
	}
	m.steps = append(m.steps, Pick(r, []string{"email", "number"}))
	var parts []string
	wrong := 1 + r.IntN(4*len(m.steps))
	for i, step := range m.steps {
		if i == wrong && step != "[]" {
			step = misspell(r, step)
			m.isMisspelled = true
		}
		if step == "[]" {
			parts = append(parts, ".[]")
		} else {
			parts = append(parts, Pick(r, []string{"." + step, "." + step, `.["` + step + `"]`, `."` + step + `"`}))
		}
	}
	split := 1 + r.IntN(len(parts)-1)
	form := Pick(r, []string{
		"del(AB)", "del(AB)", "AB |= sha256", `AB |= "*"`, "AB |= .[-4:]", `AB |= gsub("\\d"; "*")`, "AB |= empty",
		"A |= del(B)", "A |= (B |= sha256)", "del(A | B)", "del((A)B)", "(del(AB))? // .", ". as $r | del(AB)",
		"def mask(f): f |= sha256; mask(AB)", "if .offset >= 0 then del(AB) end",
	})
	outer, inner := strings.Join(parts[:split], ""), strings.Join(parts[split:], "")
	m.Expression = strings.NewReplacer("A", outer, "B", inner).Replace(form)
	return m
}

func misspell(r *rand.Rand, name string) string {
	return Pick(r, []string{strings.ToUpper(name), name + "_address", name[1:], name[:1] + name})
}

// Record returns a record with the field of the mask, which may be renamed, moved, of another type, inside a
// string, or in JSON that is invalid.
func (m Mask) Record(r *rand.Rand) MaskedRecord {
	record := MaskedRecord{Key: "k", Value: "{}", HeaderName: "trace", Header: "1", Fits: !m.isMisspelled}
	deviates := func() bool {
		isDeviation := r.IntN(16) == 0
		record.Fits = record.Fits && !isDeviation
		return isDeviation
	}
	if m.steps[0] == "headers" {
		record.HeaderName, record.Header = m.steps[1], PlainValue
		if deviates() && !m.isMisspelled {
			record.HeaderName = misspell(r, record.HeaderName)
		}
		return record
	}
	text := strconv.Quote(PlainValue)
	if deviates() {
		text = PlainValue
	}
	for _, step := range slices.Backward(m.steps[1:]) {
		switch {
		case step == "[]":
			text = "[" + text + "]"
		case deviates():
			text = `{"id":1,"` + misspell(r, step) + `":` + text + "}"
		default:
			text = `{"id":1,"` + step + `":` + text + "}"
		}
		if deviates() {
			text = Pick(r, []string{strconv.Quote(text), `{"data":` + text + "}", `{"n":NaN,"data":` + text + "}"})
		}
	}
	if m.steps[0] == "key" {
		record.Key = text
	} else {
		record.Value = text
	}
	return record
}
