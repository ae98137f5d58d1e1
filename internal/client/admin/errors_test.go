package admin

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

func TestTranslateError(t *testing.T) {
	for _, c := range []struct {
		err        error
		message    string
		want, hint string
	}{
		{kerr.UnknownTopicOrPartition, "", "topic orders does not exist (UNKNOWN_TOPIC_OR_PARTITION)",
			"if it was deleted, see 'moldau topic list --deleted'; list topics with: moldau topic list"},
		{kerr.InvalidTopicException, "", "invalid topic name orders (INVALID_TOPIC_EXCEPTION)",
			"use 1 to 249 characters from a-z A-Z 0-9 . _ -, and no other spelling of an existing topic"},
		{kerr.InvalidTopicException, "Topic 'a_c' collides with existing topics: a.c",
			"invalid topic name orders: Topic 'a_c' collides with existing topics: a.c (INVALID_TOPIC_EXCEPTION)",
			"choose a name that differs from existing topics by more than '.' and '_'"},
		{kerr.InvalidRecord, "bad offset", "topic orders rejected the record: bad offset (INVALID_RECORD)", ""},
		{kerr.InvalidRecord, "a Key is missing",
			"topic orders rejected the record: a Key is missing (INVALID_RECORD)", keyRequiredHint},
		{kerr.InvalidConfig, "Unknown topic config name: foo",
			"invalid config for topic orders: Unknown topic config name: foo (INVALID_CONFIG)",
			"list valid keys and values with: moldau config docs"},
		{kerr.UnknownServerError, "it broke.",
			"topic orders: The server experienced an unexpected error when processing the request: it broke (UNKNOWN_SERVER_ERROR)", ""},
		{errors.New("plain"), "", "plain", ""},
	} {
		err := TranslateError(c.err, "orders", c.message)
		var f *Error
		if (errors.As(err, &f) && f.Hint != c.hint) || err.Error() != c.want || !errors.Is(err, c.err) {
			t.Errorf("%v: %q (%+v), want %q, hint %q", c.err, err, f, c.want, c.hint)
		}
		if again := TranslateError(err, "other", ""); again.Error() != c.want {
			t.Errorf("translated twice: %q", again)
		}
	}
	if TranslateError(nil, "t", "") != nil {
		t.Error("nil was translated to an error")
	}
}

func TestTranslateWithoutATopic(t *testing.T) {
	for code := range errorTexts {
		e, _ := errors.AsType[*Error](Translate(kerr.ErrorForCode(int16(code))))
		if text := e.Message + "; " + e.Hint + " "; strings.Contains(text, "%") || strings.Contains(e.Message, "  ") {
			t.Errorf("%v: %q", code, text)
		}
	}
	const want = "request timed out (REQUEST_TIMED_OUT)"
	if got := Translate(kerr.RequestTimedOut).Error(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestErrorTextsHaveAtMostOnePlaceholder(t *testing.T) {
	for code, s := range errorTexts {
		if strings.Count(s.message, "%") > 1 ||
			strings.Count(s.message, "%s") != strings.Count(s.message, "%") ||
			kerr.TypedErrorForCode(int16(code)) == nil {
			t.Errorf("%v: %q", code, s.message)
		}
	}
}
