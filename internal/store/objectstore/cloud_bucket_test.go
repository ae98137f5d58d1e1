package objectstore

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	googleURL = "gs://bucket"
	azureURL  = "abfss://bucket@acme.dfs.core.windows.net"
	secret    = "s3cret" // no error may contain it
)

func expectError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) || strings.Contains(fmt.Sprint(err), secret) {
		t.Errorf("got %v, want %v without secrets", err, want)
	}
}

func openCloud(t *testing.T, e env.Env, url string, o Options) *cloudBucket {
	s, err := Open(e, url, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	b := s.(*cloudBucket)
	b.transport.Proxy = nil
	return b
}

// withCloud runs test in virtual time, with a store that has a vended token.
func withCloud(t *testing.T, url string, handler http.HandlerFunc, test func(*testing.T, *cloudBucket)) {
	synctest.Test(t, func(t *testing.T) {
		e := env.Real()
		e.Net = servePipes(t, handler)
		options := Options{Endpoint: "http://cloud.test", Credentials: Credentials{Token: "sig=" + secret}}
		test(t, openCloud(t, e, url, options))
	})
}

// inTurn gives each request to the next handler, and all further ones to the last.
func inTurn(handlers ...http.HandlerFunc) http.HandlerFunc {
	var requests atomic.Int64
	return func(w http.ResponseWriter, r *http.Request) {
		handlers[min(int(requests.Add(1)), len(handlers))-1](w, r)
	}
}

func azureError(status int, code string) http.HandlerFunc {
	return respond(status, "<Error><Message>"+secret+"</Message></Error>", "X-Ms-Error-Code", code)
}

func TestCloudErrors(t *testing.T) {
	disconnect := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	short := respond(206, "0", "Content-Range", "bytes 0-9/10", "Content-Length", "10")
	for name, c := range map[string]struct {
		url     string
		handler http.HandlerFunc
		want    error
	}{
		"gs object":       {googleURL, inTurn(respond(404, ""), respond(200, "{}")), ErrNotFound},
		"gs bucket":       {googleURL, respond(404, ""), ErrNoBucket},
		"gs unknown":      {googleURL, inTurn(respond(404, ""), respond(503, "")), ErrUnavailable},
		"gs web page":     {googleURL, inTurn(respond(404, ""), respond(200, "<html>")), ErrEndpoint},
		"gs token":        {googleURL, respond(401, ""), ErrCredentials},
		"gs role":         {googleURL, respond(403, ""), ErrPermission},
		"gs retry":        {googleURL, inTurn(respond(429, ""), disconnect, serveContent), nil},
		"gs short":        {googleURL, short, ErrUnavailable},
		"azure blob":      {azureURL, azureError(404, "BlobNotFound"), ErrNotFound},
		"azure container": {azureURL, azureError(404, "ContainerNotFound"), ErrNoBucket},
		"azure web page":  {azureURL, respond(404, ""), ErrEndpoint},
		"azure key":       {azureURL, azureError(403, "AuthenticationFailed"), ErrCredentials},
		"azure role":      {azureURL, azureError(403, "AuthorizationPermissionMismatch"), ErrPermission},
		"azure range":     {azureURL, azureError(416, "InvalidRange"), ErrRange},
		"azure retry":     {azureURL, inTurn(azureError(503, "ServerBusy"), serveContent), nil},
		"azure network":   {azureURL, disconnect, ErrUnavailable},
		"azure short":     {azureURL, short, ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			withCloud(t, c.url, c.handler, func(t *testing.T, b *cloudBucket) {
				expectError(t, ReadAt(t.Context(), b, "key", make([]byte, len(content)), 0), c.want)
			})
		})
	}
}

func TestCloudUploadNeedsItsChecksumConfirmed(t *testing.T) {
	const right, wrong = "eB5eJF1ptWaXm4bijSPyxw==", "1B2M2Y8AsgTpgAmY7PhCfg=="
	for _, url := range []string{googleURL, azureURL} {
		for checksum, want := range map[string]error{right: nil, wrong: ErrUnavailable, "": ErrUnavailable} {
			handler := func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				if !strings.Contains(r.Header.Get("Content-MD5")+string(body), right) {
					t.Errorf("the upload to %s has no checksum", url)
				}
				respond(201, `{"size":"10","md5Hash":"`+checksum+`"}`, "Content-MD5", checksum)(w, r)
			}
			withCloud(t, url, handler, func(t *testing.T, b *cloudBucket) {
				expectError(t, PutBytes(t.Context(), b, "key", []byte(content)), want)
			})
		}
	}
}

func TestCloudHungServer(t *testing.T) {
	for _, url := range []string{googleURL, azureURL} {
		hang := func(http.ResponseWriter, *http.Request) { time.Sleep(time.Hour) }
		withCloud(t, url, hang, func(t *testing.T, b *cloudBucket) {
			start := time.Now()
			expectError(t, b.Delete(t.Context(), "key"), ErrUnavailable)
			expectError(t, PutBytes(t.Context(), b, "key", make([]byte, 1<<20)), ErrUnavailable)
			const want = requestAttempts + (1 + 2 + 4) // the timeout of a write doubles
			if got := int(time.Since(start) / defaultTimeout); got != want {
				t.Errorf("%s: waited for %d timeouts, want %d", url, got, want)
			}
			time.Sleep(time.Hour)
		})
	}
}

// The emulators finish each copy at once.
func TestAzureCopyIsAwaited(t *testing.T) {
	for last, want := range map[string]error{"success": nil, "failed": ErrUnavailable, "pending": ErrUnavailable} {
		var isAborted atomic.Bool
		poll := inTurn(respond(200, "", "X-Ms-Copy-Status", "pending"), respond(200, "", "X-Ms-Copy-Status", last))
		handler := func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodHead {
				poll(w, r)
				return
			}
			isAborted.Store(r.Header.Get("X-Ms-Copy-Action") == "abort")
			respond(202, "", "X-Ms-Copy-Status", "pending", "X-Ms-Copy-Id", "1")(w, r)
		}
		withCloud(t, azureURL, handler, func(t *testing.T, b *cloudBucket) {
			expectError(t, b.Copy(t.Context(), "from", "to"), want)
			if isAborted.Load() != (want != nil) {
				t.Errorf("%s: aborted: %t", last, isAborted.Load())
			}
		})
	}
}

func TestGoogleCopyIsContinued(t *testing.T) {
	var isDone atomic.Bool
	handler := inTurn(respond(200, `{"rewriteToken":"more"}`), func(w http.ResponseWriter, r *http.Request) {
		isDone.Store(r.FormValue("rewriteToken") == "more")
		fmt.Fprint(w, `{"done":true}`)
	})
	withCloud(t, googleURL, handler, func(t *testing.T, b *cloudBucket) {
		if err := b.Copy(t.Context(), "from", "to"); err != nil || !isDone.Load() {
			t.Errorf("the copy is not done: %v", err)
		}
	})
}

// Azurite has no hierarchical namespace, and sends no page without objects.
func TestAzureListingSkipsDirectories(t *testing.T) {
	pages := map[string]string{
		"": "<Blobs><Blob><Name>a</Name><Metadata><hdi_isfolder>true</hdi_isfolder></Metadata></Blob></Blobs>" +
			"<NextMarker>2</NextMarker>",
		"2": "<Blobs><Blob><Name>a/b</Name></Blob></Blobs><NextMarker/>",
	}
	handler := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "<EnumerationResults>%s</EnumerationResults>", pages[r.FormValue("marker")])
	}
	withCloud(t, azureURL, handler, func(t *testing.T, b *cloudBucket) {
		var keys []string
		for object, err := range b.List(t.Context(), "") {
			expectError(t, err, nil)
			keys = append(keys, object.Key)
		}
		if !slices.Equal(keys, []string{"a/b"}) {
			t.Errorf("listed %q", keys)
		}
	})
}

func TestAzureAccountWithoutAHost(t *testing.T) {
	withCloud(t, azureURL, serveContent, func(t *testing.T, b *cloudBucket) {
		unknown := &net.OpError{Op: "dial", Err: &net.DNSError{Name: "cloud.test", IsNotFound: true}}
		expectError(t, b.classify(t.Context(), unknown), ErrNoBucket)
		_, err := b.Stat(t.Context(), "key")
		expectError(t, err, nil)
		expectError(t, b.classify(t.Context(), unknown), ErrUnavailable)
	})
}

func TestCloudInvalidOptions(t *testing.T) {
	for _, url := range []string{googleURL, azureURL} {
		for _, o := range []Options{{KMSKey: "k"}, {Encryption: "AES256"}, {StorageClass: "c"}, {Endpoint: "a.test"}} {
			if _, err := Open(env.Real(), url, o); !strings.Contains(fmt.Sprint(err), "only for s3://") {
				t.Errorf("%s with %+v: %v", url, o, err)
			}
		}
	}
}
