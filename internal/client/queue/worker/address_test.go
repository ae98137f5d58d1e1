package worker

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestARecordStaysInItsPartOfTheURL(t *testing.T) {
	t.Parallel()
	for _, text := range []string{`https://\(.key)/`, `https://a\(.key)`, `https://a:\(.key)/`, `https://a/#\(.key)`, `https://a/secret\(.key`, "secret", "https://a/{id}", "https://a/(.key)"} {
		if _, err := ParseAddress(text); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", text, err)
		}
	}
	address, err := ParseAddress(`https://a/orders/\(.key)/x?q=\(.value // ")")`)
	if err != nil {
		t.Fatal(err)
	}
	e := Endpoint{Address: address, Method: "PUT", OnDelete: "DELETE"}
	for key, want := range map[string]string{
		"12345678901234567890": "12345678901234567890",
		"a b?c#d%2F@e:é":       "a%20b%3Fc%23d%252F%40e%3A%C3%A9",
		"a.b":                  "a.b",
		"":                     "", ".": "", "..": "", "..;x": "", "a/b": "", `a\b`: "", strings.Repeat("x", urlBytesMax): "",
	} {
		request, err := e.NewRequest(t.Context(), &kgo.Record{Key: []byte(key), Value: []byte("/&=")}, 1)
		if (err != nil) != (want == "") || (err == nil && request.URL.String() != "https://a/orders/"+want+"/x?q=%2F%26%3D") {
			t.Errorf("%.20q gives %v, %v", key, request, err)
		}
	}
}

func FuzzAddress(f *testing.F) {
	f.Add(`https://a/orders/\(.key)/x?q=\(.value // ")")`, "../@b", "#")
	f.Fuzz(func(t *testing.T, text, key, value string) {
		address, err := ParseAddress(text)
		if err != nil {
			return
		}
		e := Endpoint{Address: address, Method: "PUT"}
		request, err := e.NewRequest(t.Context(), &kgo.Record{Key: []byte(key), Value: []byte(value)}, 1)
		if err == nil && request.URL.Host != address.Host() {
			t.Errorf("the request goes to %s", request.URL)
		}
	})
}
