package sink

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// services imitates S3 and a REST catalog with one table.
type services struct {
	storeURL, catalogURL string

	sync.Mutex
	objects map[string][]byte
	// refuse returns the status and the error code for a request to the store, or 0.
	refuse  func(*http.Request) (int, string)
	table   table.Metadata
	config  map[string]string // that the catalog sends with the table
	token   string            // the valid one
	refusal string            // the body of the response to another token
}

func startServices(t *testing.T) *services {
	s := &services{
		objects: map[string][]byte{},
		refuse:  func(*http.Request) (int, string) { return 0, "" },
		config:  map[string]string{},
		token:   "first",
	}
	start := func(handler http.HandlerFunc) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.change(func() { handler(w, r) })
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	s.storeURL = start(s.serveStore)
	s.catalogURL = start(func(w http.ResponseWriter, r *http.Request) {
		if err := s.serveCatalog(w, r); err != nil {
			t.Error(err)
		}
	})
	t.Setenv("AWS_ENDPOINT_URL_S3", s.storeURL)
	t.Setenv("AWS_REGION", "us-east-1")
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	return s
}

func (s *services) change(f func()) {
	s.Lock()
	defer s.Unlock()
	f()
}

func (s *services) serveStore(w http.ResponseWriter, r *http.Request) {
	fail := func(status int, code string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
	}
	body, _ := io.ReadAll(r.Body)
	key := strings.TrimPrefix(r.URL.Path, "/acme/")
	data, exists := s.objects[key]
	switch status, code := s.refuse(r); {
	case status != 0:
		fail(status, code)
	case r.Method == http.MethodPut && exists && r.Header.Get("If-None-Match") != "":
		fail(412, "PreconditionFailed")
	case r.Method == http.MethodPut:
		s.objects[key] = body
	case r.Method == http.MethodDelete:
		delete(s.objects, key)
		w.WriteHeader(204)
	case key == "":
		fmt.Fprint(w, "<ListBucketResult>")
		for key := range s.objects {
			if strings.HasPrefix(key, r.FormValue("prefix")) {
				fmt.Fprintf(w, "<Contents><Key>%s</Key><LastModified>%s</LastModified></Contents>",
					key, time.Now().Format(time.RFC3339))
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	case !exists:
		fail(404, "NoSuchKey")
	default:
		http.ServeContent(w, r, "", time.Now(), bytes.NewReader(data))
	}
}

func (s *services) serveCatalog(w http.ResponseWriter, r *http.Request) (err error) {
	w.Header().Set("Content-Type", "application/json")
	var request struct {
		Schema     *iceberg.Schema
		Properties iceberg.Properties
		Updates    table.Updates
	}
	switch path := r.URL.Path; {
	case strings.HasSuffix(path, "/tokens"):
		fmt.Fprintf(w, `{"access_token":%q,"token_type":"bearer","expires_in":3600}`, s.token)
		return nil
	case r.Header.Get("Authorization") != "Bearer "+s.token:
		w.WriteHeader(401)
		fmt.Fprint(w, s.refusal)
		return nil
	case !strings.Contains(path, "/tables"):
		fmt.Fprint(w, `{"defaults":{},"overrides":{}}`)
		return nil
	case r.Method == http.MethodGet && s.table == nil:
		w.WriteHeader(404)
		return nil
	case r.Method == http.MethodPost:
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			return err
		}
		if s.table == nil {
			s.table, err = table.NewMetadata(request.Schema, iceberg.UnpartitionedSpec, table.UnsortedSortOrder,
				"s3://acme/orders", request.Properties)
		} else {
			s.table, err = table.UpdateTableMetadata(s.table, request.Updates, "")
		}
		if err != nil {
			return err
		}
	}
	location := fmt.Sprintf("s3://acme/orders/metadata/%d.metadata.json", s.table.LastSequenceNumber())
	return json.NewEncoder(w).Encode(map[string]any{"metadata": s.table, "metadata-location": location, "config": s.config})
}
