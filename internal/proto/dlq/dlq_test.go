package dlq

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// headersOf decodes name=value pairs that are separated by spaces.
func headersOf(text string) (headers []moldau.Header) {
	for pair := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(pair, "=")
		headers = append(headers, moldau.Header{Key: []byte(key), Value: []byte(value)})
	}
	return headers
}

const kafkaHeaders = "__dlq.errors.topic=t __dlq.errors.partition=4 __dlq.errors.offset=7 __dlq.errors.group=g"

func TestOriginalCannotForgeTheOrigin(t *testing.T) {
	forged := headersOf(kafkaHeaders + " __dlq.moldau.timestamp=1 __dlq.moldau.missing=deleted")
	want := Origin{Topic: "real", TopicID: ident.TopicID{9}, Offset: 1 << 40, Group: "h", DeliveryCount: 2}
	got, original, err := Parse(want.AppendHeaders(forged))
	if err != nil || got != want || !reflect.DeepEqual(original, forged) {
		t.Errorf("got %+v, %q, %v", got, original, err)
	}
}

func TestParseReadsKafkasDeadLetters(t *testing.T) {
	got, original, err := Parse(headersOf(kafkaHeaders + " __dlq.errors.later=x"))
	want := Origin{Topic: "t", Partition: 4, Offset: 7, Group: "g"}
	if err != nil || got != want || len(original) > 0 {
		t.Errorf("got %+v, %q, %v", got, original, err)
	}
}

func TestParseRejectsOtherRecords(t *testing.T) {
	for _, text := range []string{
		"",
		"trace=1",
		kafkaHeaders + " __dlq.errors.topic=u",
		kafkaHeaders + " __dlq.errors.offset=-1",
		kafkaHeaders + " __dlq.errors.partition=4294967296",
		kafkaHeaders + " __dlq.moldau.topic.id=x",
	} {
		if o, _, err := Parse(headersOf(text)); !errors.Is(err, ErrNotDeadLetter) {
			t.Errorf("%s: got %+v, %v", text, o, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(kafkaHeaders + " __dlq.moldau.timestamp=-1")
	f.Fuzz(func(t *testing.T, text string) {
		want, original, err := Parse(headersOf(text))
		if err != nil {
			return
		}
		if got, _, err := Parse(want.AppendHeaders(original)); err != nil || got != want {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	})
}
