package objectstore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const s3URL = "s3://bucket"

func googleError(status int, reason string) http.HandlerFunc {
	return respond(status, fmt.Sprintf(`{"error":{"message":"text","errors":[{"reason":%q}]}}`, reason))
}

// withAnyCloud is withCloud that also takes s3URL.
func withAnyCloud(t *testing.T, url string, handler http.HandlerFunc, test func(*testing.T, Bucket)) {
	if url == s3URL {
		withServer(t, staticKeys, handler, func(t *testing.T, s *S3, _ *pipeNet) { test(t, s) })
	} else {
		withCloud(t, url, handler, func(t *testing.T, b *cloudBucket) { test(t, b) })
	}
}

func TestEachResponseHasOneMeaning(t *testing.T) {
	kinds := []error{ErrUnavailable, ErrArchived, ErrLocked, ErrUnsupported, ErrPermission, ErrCredentials}
	for name, c := range map[string]struct {
		url     string
		handler http.HandlerFunc
		want    error
	}{
		"Glacier":          {s3URL, s3Error(403, "InvalidObjectState"), ErrArchived},
		"B2 condition":     {s3URL, s3Error(501, "NotImplemented"), ErrUnsupported},
		"R2 rate":          {s3URL, s3Error(429, "TooManyRequests"), ErrUnavailable},
		"R2 lock":          {s3URL, s3Error(403, "ObjectLockedByBucketPolicy"), ErrLocked},
		"S3 race":          {s3URL, s3Error(409, "ConditionalRequestConflict"), ErrUnavailable},
		"KMS rate":         {s3URL, s3Error(400, "KMS.ThrottlingException"), ErrUnavailable},
		"Google retention": {googleURL, googleError(403, "retentionPolicyNotMet"), ErrLocked},
		"Google rate":      {googleURL, googleError(403, "rateLimitExceeded"), ErrUnavailable},
		"Google role":      {googleURL, googleError(403, "forbidden"), ErrPermission},
		"Google feature":   {googleURL, respond(501, ""), ErrUnsupported},
		"Azure archive":    {azureURL, azureError(409, "BlobArchived"), ErrArchived},
		"Azure policy":     {azureURL, azureError(409, "BlobImmutableDueToPolicy"), ErrLocked},
		"Azure feature":    {azureURL, azureError(501, "NotImplemented"), ErrUnsupported},
	} {
		t.Run(name, func(t *testing.T) {
			withAnyCloud(t, c.url, c.handler, func(t *testing.T, b Bucket) {
				err := b.Create(t.Context(), "key", []byte(content))
				for _, kind := range kinds {
					if errors.Is(err, kind) != (kind == c.want) {
						t.Errorf("got %v, want only %v", err, c.want)
					}
				}
			})
		})
	}
}

func TestPatienceOutlastsThrottling(t *testing.T) {
	for _, url := range []string{s3URL, googleURL, azureURL} {
		var until atomic.Int64
		handler := func(w http.ResponseWriter, r *http.Request) {
			if time.Now().UnixNano() < until.Load() {
				s3Error(503, "SlowDown")(w, r)
			} else {
				serveContent(w, r)
			}
		}
		withAnyCloud(t, url, handler, func(t *testing.T, b Bucket) {
			b = WithPatience(b, env.Real().Clock, time.Minute)
			for throttle, want := range map[time.Duration]error{30 * time.Second: nil, time.Hour: ErrUnavailable} {
				until.Store(time.Now().Add(throttle).UnixNano())
				expectError(t, ReadAt(t.Context(), b, "key", make([]byte, len(content)), 0), want)
			}
		})
	}
}

func TestPatientListingYieldsEachObjectOnce(t *testing.T) {
	first := respond(200, `{"items":[{"name":"a"}],"nextPageToken":"2"}`)
	down := respond(503, "")
	handler := inTurn(first, down, down, down, first, respond(200, `{"items":[{"name":"b"}]}`))
	withAnyCloud(t, googleURL, handler, func(t *testing.T, b Bucket) {
		var keys []string
		for object, err := range WithPatience(b, env.Real().Clock, time.Minute).List(t.Context(), "") {
			expectError(t, err, nil)
			keys = append(keys, object.Key)
		}
		if !slices.Equal(keys, []string{"a", "b"}) {
			t.Errorf("listed %q", keys)
		}
	})
}

// refusingNet records the last address, and connects to none.
type refusingNet struct {
	env.Net
	address atomic.Value
}

func (n *refusingNet) Dial(_ context.Context, address string) (net.Conn, error) {
	n.address.Store(address)
	return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
}

// The test also shows that a mistyped address does not use up the patience.
func TestAmazonHost(t *testing.T) {
	for _, c := range []struct{ endpoint, variable, want string }{
		{want: "s3.eu-west-1.amazonaws.com"},
		{variable: "AWS_USE_DUALSTACK_ENDPOINT=true", want: "s3.dualstack.eu-west-1.amazonaws.com"},
		{endpoint: "s3.us-west-2.amazonaws.com"},
		{endpoint: "s3.xx-new-9.amazonaws.com"},
		{endpoint: "s3.dualstack.us-west-2.amazonaws.com"},
		{endpoint: "s3-fips.us-west-2.amazonaws.com"},
	} {
		variables := append([]string{"AWS_REGION=eu-west-1"}, staticKeys...)
		if c.variable != "" {
			variables = append(variables, c.variable)
		}
		setCloudVariables(t, variables)
		synctest.Test(t, func(t *testing.T) {
			e, network := env.Real(), new(refusingNet)
			e.Net = network
			s, err := OpenS3(e, Location{Scheme: schemeS3, Bucket: "acme"}, Options{Endpoint: c.endpoint})
			if err != nil {
				t.Fatal(err)
			}
			s.transport.Proxy = nil
			start := time.Now()
			expectError(t, WithPatience(s, e.Clock, time.Hour).Delete(t.Context(), "key"), ErrUnavailable)
			want := "acme." + c.want + c.endpoint + ":443"
			if got := network.address.Load(); got != want || time.Since(start) > 3*time.Second {
				t.Errorf("dialed %v for %v, want %s", got, time.Since(start), want)
			}
		})
	}
}
