package redact

import (
	"net/http"
	"strings"
	"testing"
)

func TestURL(t *testing.T) {
	for text, want := range map[string]string{
		"https://idp:8443/token?realm=a":           "https://idp:8443/token?realm=a",
		"s3://bucket/a@b":                          "s3://bucket/a@b",
		"file:///a@b":                              "file:///a@b",
		"file:/a@b":                                "file:/a@b",
		"https://user:s3cret@idp/token":            "https://(hidden)@idp/token",
		"https://file:s3cret@idp":                  "https://(hidden)@idp",
		"one/a,user:s3cret@two":                    "(hidden)@two",
		"https://s3cret@idp":                       "https://(hidden)@idp",
		"https://user:s3/c#r@e,t@idp/token":        "https://(hidden)@idp/token",
		"https://user:s3?key=cret@idp/token":       "https://(hidden)",
		"abfss://logs@acme.test/a?sig=s3cret":      "abfss://logs@acme.test/a?sig=(hidden)",
		"abfss://logs:s3cret@acme.test":            "abfss://(hidden)@acme.test",
		"user:s3cret@minio:9000":                   "(hidden)@minio:9000",
		"http://a:s3cret@one, http://b:s3cret@two": "http://(hidden)@one, http://(hidden)@two",
		"https://idp/?a=b&Client_Secret=s3cret&c=": "https://idp/?a=b&Client_Secret=(hidden)&c=",
		"https://idp/#access_token=s3cret":         "https://idp/#access_token=(hidden)",
	} {
		if got := URL(text); got != want {
			t.Errorf("URL(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestWithoutURL(t *testing.T) {
	for _, text := range []string{"https://user:s3cret/x@idp", "unknown://s3cret@idp/?key=s3cret"} {
		_, err := http.Get(text)
		if got := WithoutURL(err); got == nil || strings.Contains(got.Error(), "s3cret") {
			t.Errorf("%s: %v", text, got)
		}
	}
}
