package formatdoc

import "testing"

func TestOnlyListedFieldsAreUnsigned(t *testing.T) {
	d := Diagram{Fields: []Field{{Name: "length", At: 0, Len: 1}, {Name: "body length", At: 1, Len: 1}}, end: 2}
	want := map[string]any{"length": int64(-1), "body length": int64(255)}
	d.Expect(t, "the header", []byte{0xff, 0xff}, 2 /* size */, want, "body length")
}
