package schemas

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/client/admin"
)

func TestOutcomeOfAChange(t *testing.T) {
	respond := func(status int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, `{"message":"no"}`, status) }
	}
	for name, c := range map[string]struct {
		handler   http.HandlerFunc // nil: the registry is down
		isUnknown bool
	}{
		"down":        {},
		"refused":     {handler: respond(http.StatusConflict)},
		"unavailable": {handler: respond(http.StatusServiceUnavailable), isUnknown: true},
		"unanswered":  {handler: func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, isUnknown: true},
	} {
		server := httptest.NewServer(c.handler)
		defer server.Close()
		if c.handler == nil {
			server.Close()
		}
		api, err := sr.NewClient(sr.URLs(server.URL))
		if err != nil {
			t.Fatal(err)
		}
		cl, ctx := NewClient(api), t.Context()
		_, registerErr := cl.Register(ctx, "s", Schema{Text: `"int"`}, false /* normalize */)
		_, deleteErr := cl.Delete(ctx, "s", 0 /* all versions */, false /* permanent */)
		changeErr := cl.ChangeSettings(ctx, "s", Settings{Level: "NONE"}, false /* force */)
		for _, err := range []error{registerErr, deleteErr, changeErr, cl.ResetSettings(ctx, "s")} {
			if err == nil || errors.Is(err, admin.ErrUnknownOutcome) != c.isUnknown {
				t.Errorf("%s: the error is %v", name, err)
			}
		}
	}
}
