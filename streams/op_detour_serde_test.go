package streams

import (
	"math/big"
	"reflect"
	"testing"
	"time"
)

// oneWayMarshaler has a marshaler with a pointer receiver and no unmarshaler.
type oneWayMarshaler struct{ N int }

func (*oneWayMarshaler) MarshalText() ([]byte, error) { return []byte("text"), nil }

func TestJSONRoundTripOfMarshalerWithPointerReceiver(t *testing.T) {
	t.Parallel()
	type account struct{ Balance big.Int }
	type pointerThenValue struct {
		Pointer *big.Int
		Value   big.Int
	}
	for typ, want := range map[reflect.Type]bool{
		reflect.TypeFor[*big.Int]():            true,
		reflect.TypeFor[[]account]():           true,
		reflect.TypeFor[*[1]big.Int]():         true,
		reflect.TypeFor[time.Time]():           true,
		reflect.TypeFor[oneWayMarshaler]():     true,
		reflect.TypeFor[*oneWayMarshaler]():    false,
		reflect.TypeFor[account]():             false,
		reflect.TypeFor[[1]big.Int]():          false,
		reflect.TypeFor[*map[string]big.Int](): false,
		reflect.TypeFor[pointerThenValue]():    false,
	} {
		check := jsonRoundTrip{trustsMarshalers: true, seen: make(map[jsonVisit]bool)}
		if got := check.keeps(typ, false /* isAddressable */); got != want {
			t.Errorf("%v: got %t, want %t", typ, got, want)
		}
	}
}
