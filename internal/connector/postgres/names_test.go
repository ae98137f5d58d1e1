package postgres

import (
	"math/rand/v2"
	"regexp"
	"testing"
)

// Topics and schemas have these names, so they must never change.
func TestNames(t *testing.T) {
	t.Parallel()
	for name, want := range map[string][3]string{
		"order_lines": {"order_lines", "order_lines", "order_lines"},
		"注文":          {"_0xe6b3a8e69687_", "_0xe6b3a8e69687_", "__"},
		"städte":      {"st_0xc3a4_dte", "st_0xc3a4_dte", "st_dte"},
		"a-b.c":       {"a-b_0x2e_c", "a_0x2d_b_0x2e_c", "a_b_c"},
		"2fa":         {"2fa", "_2fa", "_2fa"},
		"10x_0x20_":   {"10x__0x30_x20_", "_10x__0x30_x20_", "_10x_0x20_"},
	} {
		if got := [3]string{TopicPart(name), AvroName(name), LossyAvroName(name)}; got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	for _, part := range []string{"a_0x41_", "_0xff_", "_0x2_", "__"} {
		if got := ParseTopicPart(part); got != part {
			t.Errorf("%s is not escaped, but was read as %q", part, got)
		}
	}
}

func TestTopicPartsAreRestored(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(5, 125))
	pieces := []string{"_", "0", "x", "0x", "20", "30", " ", ".", "-", "ä", "注", "\U0001F600", "a"}
	isValid := regexp.MustCompile(`^[A-Za-z0-9_-]+$`).MatchString
	for range 20_000 {
		name := ""
		for range 1 + rng.IntN(7) {
			name += pieces[rng.IntN(len(pieces))]
		}
		if part := TopicPart(name); !isValid(part) || ParseTopicPart(part) != name {
			t.Fatalf("%q became %s, and then %q", name, part, ParseTopicPart(part))
		}
	}
}
