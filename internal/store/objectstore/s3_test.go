package objectstore

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// These tests cover what the real servers in test/interop/s3 cannot be made to do. They run in virtual time
// on in-memory connections.

// pipeNet connects every dial to one server.
type pipeNet struct {
	env.Net
	accepted chan net.Conn
	closed   chan struct{}
	dials    atomic.Int64
}

func (n *pipeNet) Dial(context.Context, string) (net.Conn, error) {
	n.dials.Add(1)
	client, server := net.Pipe()
	n.accepted <- server
	return client, nil
}

func (n *pipeNet) Accept() (net.Conn, error) {
	select {
	case conn := <-n.accepted:
		return conn, nil
	case <-n.closed:
		return nil, net.ErrClosed
	}
}

func (n *pipeNet) Close() error   { close(n.closed); return nil }
func (n *pipeNet) Addr() net.Addr { return &net.TCPAddr{} }

var staticKeys = []string{"AWS_ACCESS_KEY_ID=env", "AWS_SECRET_ACCESS_KEY=secret"}

// withServer runs test with a store for which handler serves all hosts. The store sees no AWS
// configuration other than variables.
func withServer(t *testing.T, variables []string, handler http.HandlerFunc, test func(*testing.T, *S3, *pipeNet)) {
	withOptions(t, Options{}, variables, handler, test)
}

func withOptions(
	t *testing.T,
	o Options,
	variables []string,
	handler http.HandlerFunc,
	test func(*testing.T, *S3, *pipeNet),
) {
	o.Endpoint = "http://s3.test"
	o.Region = "us-east-1"
	setCloudVariables(t, variables)
	synctest.Test(t, func(t *testing.T) {
		e := env.Real()
		network := servePipes(t, handler)
		e.Net = network
		s, err := OpenS3(e, Location{Scheme: schemeS3, Bucket: "bucket"}, o)
		if err != nil {
			t.Fatal(err)
		}
		s.transport.Proxy = nil
		defer s.Close()
		test(t, s, network)
	})
}

func servePipes(t *testing.T, handler http.Handler) *pipeNet {
	network := &pipeNet{accepted: make(chan net.Conn, 100), closed: make(chan struct{})}
	server := &http.Server{Handler: handler}
	go server.Serve(network) // it returns when it is closed
	t.Cleanup(func() { _ = server.Close() })
	return network
}

var cloudVariable = regexp.MustCompile(`^(AWS|AZURE|CLOUDSDK|GOOGLE|IDENTITY|MSI|STORAGE)_\w+`)

// setCloudVariables hides the logins of this machine, and sets variables.
func setCloudVariables(t *testing.T, variables []string) {
	for _, variable := range os.Environ() {
		if name := cloudVariable.FindString(variable); name != "" {
			t.Setenv(name, "") // it restores the value at the end
			_ = os.Unsetenv(name)
		}
	}
	absent := t.TempDir() + "/absent"
	for _, name := range []string{"AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "HOME", "APPDATA"} {
		t.Setenv(name, absent)
	}
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
}

const content = "0123456789"

func serveContent(w http.ResponseWriter, r *http.Request) {
	http.ServeContent(w, r, "", time.Now(), strings.NewReader(content))
}

// respond returns a handler with a fixed response. header has names and values.
func respond(status int, body string, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		for i := 0; i < len(header); i += 2 {
			w.Header().Set(header[i], header[i+1])
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

func s3Error(status int, code string) http.HandlerFunc {
	return respond(status, "<Error><Code>"+code+"</Code><Message>text</Message></Error>")
}

func TestS3CheckErrors(t *testing.T) {
	for name, c := range map[string]struct {
		handler http.HandlerFunc
		want    error
		remedy  string
	}{
		"expired token": {s3Error(400, "ExpiredToken"), ErrCredentials, "AWS_ACCESS_KEY_ID"},
		"read-only": {func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				respond(200, "<ListBucketResult></ListBucketResult>")(w, r)
			} else {
				s3Error(403, "AccessDenied")(w, r)
			}
		}, ErrPermission, "s3:PutObject"},
		"other region": {s3Error(301, "PermanentRedirect"), ErrEndpoint, "region"},
		"web server":   {respond(400, "no such page"), ErrEndpoint, "S3 API"},
		"web page": {respond(200, "<!DOCTYPE html><html><head><meta charset=utf-8></head></html>"),
			ErrEndpoint, "not an S3 server"},
		"throttled": {s3Error(503, "SlowDown"), ErrUnavailable, "SlowDown"},
		"gateway":   {respond(502, "bad gateway"), ErrUnavailable, "502"},
	} {
		t.Run(name, func(t *testing.T) {
			withServer(t, staticKeys, c.handler, func(t *testing.T, s *S3, _ *pipeNet) {
				err := Check(t.Context(), s, "1")
				if !errors.Is(err, c.want) || IsConfigError(err) != (c.want != ErrUnavailable) ||
					!strings.Contains(err.Error(), c.remedy) {
					t.Errorf("got %v, want %v and %q", err, c.want, c.remedy)
				}
			})
		})
	}
}

func TestS3RangeResponses(t *testing.T) {
	for name, c := range map[string]struct {
		handler http.HandlerFunc
		want    error
	}{
		"status 206":    {serveContent, nil},
		"status 200":    {respond(200, "234", "Content-Range", "bytes 2-4/10"), nil},
		"range ignored": {respond(200, content), ErrEndpoint},
		"other range":   {respond(206, "345", "Content-Range", "bytes 3-5/10"), ErrEndpoint},
		"short object":  {respond(206, "23", "Content-Range", "bytes 2-3/4"), ErrRange},
		"short body":    {respond(206, "23", "Content-Range", "bytes 2-4/10", "Content-Length", "3"), ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			withServer(t, staticKeys, c.handler, func(t *testing.T, s *S3, _ *pipeNet) {
				got := make([]byte, 3)
				err := ReadAt(t.Context(), s, "key", got, 2)
				if !errors.Is(err, c.want) || (err == nil && string(got) != "234") {
					t.Errorf("read %q, %v; want error %v", got, err, c.want)
				}
			})
		})
	}
}

// A server that stops at any point of a request is detected without a deadline from the caller.
func TestS3HungServer(t *testing.T) {
	const hang = time.Hour
	handler := func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "body") {
			respond(206, "0", "Content-Range", "bytes 0-9/10", "Content-Length", "10")(w, r)
			w.(http.Flusher).Flush()
		}
		time.Sleep(hang)
	}
	withServer(t, staticKeys, handler, func(t *testing.T, s *S3, _ *pipeNet) {
		for name, request := range map[string]func() error{
			"header":   func() error { return s.Delete(t.Context(), "key") },
			"upload":   func() error { return PutBytes(t.Context(), s, "key", make([]byte, 1<<20)) },
			"download": func() error { return ReadAt(t.Context(), s, "body", make([]byte, 10), 0) },
		} {
			start := time.Now()
			limit := (requestAttempts + 1) * defaultTimeout
			if name == "upload" {
				limit = defaultTimeout << requestAttempts // it doubles with each attempt
			}
			if err := request(); !errors.Is(err, ErrUnavailable) || time.Since(start) > limit {
				t.Errorf("%s: %v after %v", name, err, time.Since(start))
			}
		}
		time.Sleep(hang)
	})
}

// A transfer may take long if it makes progress, and the caller may pause between reads.
func TestS3SlowTransfers(t *testing.T) {
	handler := func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			serveContent(w, r)
			return
		}
		if r.Header.Get("Content-Md5") == "" || r.Header.Get("X-Amz-Trailer")+r.Header.Get("Content-Encoding") != "" {
			t.Errorf("a PUT has the header %v", r.Header)
		}
		for err := error(nil); err == nil; _, err = io.CopyN(io.Discard, r.Body, 64<<10) {
			time.Sleep(defaultTimeout / 2)
		}
	}
	withServer(t, staticKeys, handler, func(t *testing.T, s *S3, network *pipeNet) {
		if err := PutBytes(t.Context(), s, "key", make([]byte, 1<<20-1)); err != nil || network.dials.Load() != 1 {
			t.Errorf("Put on %d connections: %v", network.dials.Load(), err)
		}
		body, err := s.Get(t.Context(), "key", 0, 10)
		if err != nil {
			t.Fatal(err)
		}
		defer body.Close()
		time.Sleep(2 * defaultTimeout)
		if got, err := io.ReadAll(body); string(got) != content || err != nil {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

func TestS3ReusesConnections(t *testing.T) {
	const readers = 64
	handler := func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(30 * time.Millisecond)
		serveContent(w, r)
	}
	withServer(t, staticKeys, handler, func(t *testing.T, s *S3, network *pipeNet) {
		for range 3 {
			var group sync.WaitGroup
			for range readers {
				group.Go(func() {
					if _, err := ReadAll(t.Context(), s, "key", 10); err != nil {
						t.Error(err)
					}
				})
			}
			group.Wait()
			synctest.Wait()
		}
		if n := network.dials.Load(); n >= 2*readers {
			t.Errorf("%d readers opened %d connections", readers, n)
		}
	})
}

// A listing that is canceled between two pages does not look complete.
func TestS3CanceledListing(t *testing.T) {
	page := "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>" +
		"<Contents><Key>a</Key></Contents></ListBucketResult>"
	withServer(t, staticKeys, respond(200, page), func(t *testing.T, s *S3, _ *pipeNet) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var last error
		for _, last = range s.List(ctx, "") {
			cancel()
		}
		if !errors.Is(last, context.Canceled) {
			t.Errorf("the listing ended with %v", last)
		}
	})
}
