package wire

import (
	"errors"
	"testing"
)

func TestUnmarshalStrict(t *testing.T) {
	var request struct {
		N    int64
		List []struct{ M map[string]string }
	}
	err := UnmarshalStrict([]byte(`{"n":9007199254740993,"list":[{"m":{"k":""}}]}`), &request)
	if err != nil || request.N != 9007199254740993 || len(request.List[0].M) != 1 {
		t.Errorf("a known request is decoded as %+v, %v", request, err)
	}
	for _, unknown := range []string{`{"n":1,"new":true}`, `{"new":false}`, `{"list":[{"m":{},"new":[0]}]}`} {
		if err := UnmarshalStrict([]byte(unknown), &request); !errors.Is(err, ErrUnknownField) {
			t.Errorf("%s is not refused: %v", unknown, err)
		}
	}
	for _, malformed := range []string{``, `{`, `{}}`, `{} {}`, `{"n":"x"}`} {
		err := UnmarshalStrict([]byte(malformed), new(struct{ N int }))
		if err == nil || errors.Is(err, ErrUnknownField) {
			t.Errorf("%q gives %v", malformed, err)
		}
	}
}
