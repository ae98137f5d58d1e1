package sink

import "testing"

func TestHasShortYear(t *testing.T) {
	for text, want := range map[string]bool{
		"22.02.18":                      true,
		"2/3/18 10:00:00.123456 +0100":  true,
		"22-Feb-18":                     true,
		"22-02-18T10:00:00Z":            true,
		"220218":                        true,
		"2018-02-22T10:00:00Z":          false,
		"20180222":                      false,
		"Thu Feb 22 10:00:00 2018":      false,
		"0044-03-15 BC":                 false,
		"294276-12-31 23:59:59.999+00":  false,
		"+12026-01-01T00:00:00.000000Z": false,
		"-infinity":                     false,
	} {
		if got := hasShortYear([]byte(text)); got != want {
			t.Errorf("%s: got %t", text, got)
		}
	}
}
