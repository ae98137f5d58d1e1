package restproxy

import "testing"

func TestOnlyZeroIsParsedAsZero(t *testing.T) {
	for text, isZero := range map[string]bool{"0.0": true, "0E-400": true, "1e-400": false, "0.1E-400": false} {
		if _, err := parseInteger(text, 64 /* bits */); (err == nil) != isZero {
			t.Errorf("%s: got the error %v", text, err)
		}
	}
}
