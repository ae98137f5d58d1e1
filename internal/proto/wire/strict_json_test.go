package wire

import (
	"errors"
	"testing"
)

func TestUnmarshalStrict(t *testing.T) {
	for unknown, isSet := range map[string]bool{
		`null`: false, `false`: false, `0`: false, `""`: false, `[]`: false, `{}`: false, `{"a":0}`: false,
		`true`: true, `-1`: true, `"0"`: true, `[0]`: true, `{"a":1}`: true,
	} {
		for _, encoded := range []string{
			`{"n":9007199254740993,"list":[{"m":{"k":""}}],"new":` + unknown + `}`,
			`{"n":9007199254740993,"list":[{"m":{"k":""},"new":` + unknown + `}]}`,
		} {
			var request struct {
				N    int64
				List []struct{ M map[string]string }
			}
			err := UnmarshalStrict([]byte(encoded), &request)
			switch {
			case isSet && !errors.Is(err, ErrUnknownField):
				t.Errorf("%s is not refused: %v", encoded, err)
			case !isSet && (err != nil || request.N != 9007199254740993 || len(request.List[0].M) != 1):
				t.Errorf("%s is decoded as %+v, %v", encoded, request, err)
			}
		}
	}
	for _, malformed := range []string{``, `{`, `{}}`, `{} {}`, `{"n":"x"}`} {
		err := UnmarshalStrict([]byte(malformed), new(struct{ N int }))
		if err == nil || errors.Is(err, ErrUnknownField) {
			t.Errorf("%q gives %v", malformed, err)
		}
	}
}
