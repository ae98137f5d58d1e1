package deepcopy

import (
	"encoding/json"
	"math"
	"math/big"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// decimal has several representations of each number.
type decimal struct{ digits, scale int }

func (d decimal) Equal(other decimal) bool { return d.digits*other.scale == other.digits*d.scale }

type ring struct {
	next, previous *ring
	label          string
}

func newRing(label string) *ring {
	first := new(ring)
	second := &ring{next: first, previous: first, label: label}
	first.next, first.previous = second, second
	return first
}

func TestFindChange(t *testing.T) {
	t.Parallel()
	type tagged struct {
		Secret string `json:"-"`
	}
	type hidden struct {
		times map[string]struct{ at time.Time }
	}
	hide := func(at time.Time) hidden { return hidden{map[string]struct{ at time.Time }{"a": {at}}} }
	now := time.Now()
	precise := time.Unix(1, 1).UTC()
	for name, c := range map[string]struct{ got, want string }{
		"same":             {FindChange([]any{1, "a", math.NaN()}, []any{1, "a", math.NaN()}), ""},
		"nil for empty":    {FindChange(map[int][]int{1: {}}, map[int][]int{1: nil}), ""},
		"monotonic clock":  {FindChange(hide(now), hide(now.Round(0))), ""},
		"Equal method":     {FindChange(decimal{15, 10}, decimal{150, 100}), ""},
		"fraction":         {FindChange(new(big.Rat), big.NewRat(0, 1)), ""},
		"spaces in JSON":   {FindChange(json.RawMessage(`{"a": 1}`), json.RawMessage(`{"a":1}`)), ""},
		"cycle":            {FindChange(newRing("a"), newRing("a")), ""},
		"in a cycle":       {FindChange(newRing("a"), newRing("b")), ".label changes"},
		"other JSON":       {FindChange(json.RawMessage(`1`), json.RawMessage(`2`)), "value changes"},
		"other decimal":    {FindChange(decimal{15, 10}, decimal{1, 1}), "value changes"},
		"tagged field":     {FindChange(tagged{"a"}, tagged{}), "value.Secret changes"},
		"default for zero": {FindChange(0, 1), "value changes"},
		"pointer to zero":  {FindChange(new(int), nil), "value changes"},
		"truncated time":   {FindChange(hide(precise), hide(precise.Truncate(time.Second))), ".times[key].at changes"},
		"time zone":        {FindChange(precise.In(time.FixedZone("", 3600)), precise), "value changes from"},
		"map key":          {FindChange(map[string]int{"a": 1}, map[string]int{"A": 1}), "loses a key"},
		"dynamic type":     {FindChange[any](1, 1.0), "from type int to float64"},
		"address":          {FindChange(netip.IPv6Loopback(), netip.Addr{}), "value changes"},
		"bytes":            {FindChange([]byte("ab"), []byte("ac")), "value[1] changes"},
		"length":           {FindChange([]int{1}, []int{1, 2}), "2 instead of 1"},
	} {
		if !strings.Contains(c.got, c.want) || (c.want == "" && c.got != "") {
			t.Errorf("%s: got %q, want %q", name, c.got, c.want)
		}
	}
}

// A key that decodes to the same value need not be equal to the original for a map.
func TestFindChangeInKeys(t *testing.T) {
	t.Parallel()
	type stamped struct {
		name string
		at   time.Time
	}
	type times = map[time.Time]int
	now := time.Now()
	same := now.Round(0)
	later := now.Add(time.Second)
	nan := math.NaN()
	cycle := func(label string) map[*ring]int { return map[*ring]int{newRing(label): 1, newRing("z"): 1} }
	for name, c := range map[string]struct{ got, want string }{
		"time":         {FindChange(times{now: 1, later: 2}, times{same: 1, later: 2}), ""},
		"struct":       {FindChange(map[stamped]int{{"a", now}: 1}, map[stamped]int{{"a", same}: 1}), ""},
		"array":        {FindChange(map[[1]time.Time]int{{now}: 1}, map[[1]time.Time]int{{same}: 1}), ""},
		"interface":    {FindChange(map[any]int{now: 1, nil: 2}, map[any]int{same: 1, nil: 2}), ""},
		"NaN":          {FindChange(map[float64]int{nan: 1, -nan: 2}, map[float64]int{nan: 2, -nan: 1}), ""},
		"pointer":      {FindChange(map[*int]int{new(1): 1, new(1): 2}, map[*int]int{new(1): 2, new(1): 1}), ""},
		"Equal method": {FindChange(map[decimal]int{{15, 10}: 1}, map[decimal]int{{150, 100}: 1}), ""},
		"cycle":        {FindChange(cycle("a"), cycle("a")), ""},
		"in a cycle":   {FindChange(cycle("a"), cycle("b")), "value loses a key"},
		"other time":   {FindChange(times{now: 1}, times{later: 1}), "value loses a key"},
		"other value":  {FindChange(times{now: 1}, times{same: 2}), "value[key] changes"},
		"other target": {FindChange(map[*int]int{new(1): 1}, map[*int]int{new(2): 1}), "value loses a key"},
		"used twice":   {FindChange(times{now: 1, same: 1}, times{same: 1, later: 1}), "value loses a key"},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %q, want %q", name, c.got, c.want)
		}
	}
}

// BenchmarkFindChange compares the cost of verifying a record with that of encoding and decoding it.
func BenchmarkFindChange(b *testing.B) {
	type payment struct {
		ID, Payer, Payee string
		Cents            int64
		At               time.Time
		Tags             []string
	}
	original := payment{"0123456789", "alice", "bob", 1234, time.Now(), []string{"card", "online"}}
	var decoded payment
	roundTrip := func() {
		encoded, _ := json.Marshal(original)
		if err := json.Unmarshal(encoded, &decoded); err != nil {
			b.Fatal(err)
		}
	}
	b.Run("JSON", func(b *testing.B) {
		for b.Loop() {
			roundTrip()
		}
	})
	b.Run("comparison", func(b *testing.B) {
		roundTrip()
		for b.Loop() {
			if change := FindChange(original, decoded); change != "" {
				b.Fatal(change)
			}
		}
	})
}

func TestFindChangeBehindDeepSharedPointer(t *testing.T) {
	t.Parallel()
	nest := func(next, previous *ring) *ring {
		r := &ring{next: next, previous: previous}
		for range maxUntrackedDepth {
			r = &ring{next: r}
		}
		return r
	}
	shared := &ring{label: "a"}
	if FindChange(nest(shared, shared), nest(&ring{label: "a"}, &ring{label: "b"})) == "" {
		t.Error("the change in the second copy of a shared value was missed")
	}
}
