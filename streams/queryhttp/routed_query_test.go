package queryhttp

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/storequery"
)

// restoringStandby is an instance that is the only standby of a partition, and cannot read it yet.
type restoringStandby struct {
	storequery.Stores
	storequery.Query
}

func (restoringStandby) Endpoint() string { return "http://standby" }

func (restoringStandby) Read(int32, []byte, func(storequery.Row) bool) (bool, error) {
	return false, streams.ErrStoreUnavailable
}

func (s restoringStandby) Locate(context.Context, int32, time.Duration) (string, []string, error) {
	return "http://active", []string{s.Endpoint()}, nil
}

// timeoutRecorder fails each request, and records how long the last one was allowed to take.
type timeoutRecorder struct{ timeout time.Duration }

func (r *timeoutRecorder) RoundTrip(request *http.Request) (*http.Response, error) {
	deadline, _ := request.Context().Deadline()
	r.timeout = time.Until(deadline)
	return nil, errors.New("unreachable")
}

func TestLastEndpointGetsTheFullTimeout(t *testing.T) {
	t.Parallel()
	recorder := new(timeoutRecorder)
	q := &routedQuery{
		handler:  &handler{stores: restoringStandby{}, client: &http.Client{Transport: recorder}},
		params:   params{values: url.Values{}, request: storequery.Request{AllowStale: true}},
		prepared: restoringStandby{},
	}
	_, err := q.readAnywhere(t.Context(), 0 /* partition */, 0 /* maxAge */)
	if !isUnavailable(err) || recorder.timeout <= staleOwnerTimeout {
		t.Errorf("the active instance had %v, and the error is %v", recorder.timeout, err)
	}
}
