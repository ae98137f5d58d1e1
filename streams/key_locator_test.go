package streams

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/streams/serde"
)

func TestClosuresThatDisagreeAreNoticed(t *testing.T) {
	t.Parallel()
	for shift, want := range []string{"", "is not partitioned as declared"} {
		var functions []func(string, int) int
		for _, by := range []int{0, shift} {
			functions = append(functions, func(key string, n int) (number int) {
				_, _ = fmt.Sscanf(key, "k%d", &number)
				return (number + by) % n
			})
		}
		b := NewBuilder()
		table := Source(b, "b", serde.String, serde.String).WithPartitioner(functions[0]).ToTable()
		JoinTable(stringSource(b, "a").Repartition().WithPartitioner(functions[1]), table, joinWithBar).To("out")
		s := newKeyApp(t, b)
		s.fill("a", plainName, byMurmur2)
		s.fill("b", plainName, byNumber)
		s.expectOutcome(want)
	}
}

// The keys are those of a union in which the producers have registered only the strings.
func TestUnknownEncodingConcernsOneKeyType(t *testing.T) {
	t.Parallel()
	producers := func(dst []byte, key any) ([]byte, error) {
		if _, ok := key.(string); !ok {
			return dst, serde.ErrUnknownEncoding
		}
		return append(dst, "producers"...), nil
	}
	own := func(dst []byte, _ any) ([]byte, error) { return append(dst, "own"...), nil }
	l := &keyLocator[any]{
		keys:     serde.Of(producers, nil),
		fallback: serde.Of(own, nil),
		unknown:  new(unknownEncodings),
		inTask:   true,
	}
	for _, c := range []struct {
		key  any
		want string
	}{{"a", "producers"}, {1, "own"}, {"a", "producers"}, {2, "own"}} {
		if got, err := l.encode(c.key); string(got) != c.want || err != nil {
			t.Errorf("key %v was encoded as %q, %v; want %q", c.key, got, err, c.want)
		}
	}
}
