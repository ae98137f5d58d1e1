// Package registry serves the REST API of Confluent Schema Registry, version 8, from the cluster
// metadata. See docs/internals/services.md.
//
// Every node has all schemas in its metadata image. An ID never changes its meaning, so a request for a
// known ID is answered at once. Any other request first waits until this node has everything that the
// active controller has committed, so it sees each change that was acknowledged before.
//
// A change is checked here and decided by the controller (core/registry). Parsing and checking can take
// a second for one schema. They use a part of the CPUs, and the clients take turns.
package registry

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/fair"
	"github.com/moldau/moldau/internal/node/listener/audit"
	"github.com/moldau/moldau/internal/node/listener/quota"
)

// Store holds the registry's state. cluster.RegistryClient implements it.
type Store interface {
	// Local returns the metadata that this node has, which may be old.
	Local() *metadata.Image
	// Current returns metadata with every change that was acknowledged before the call.
	Current(ctx context.Context) (*metadata.Image, error)
	// Execute has the active controller decide a command. After an error the outcome is unknown.
	Execute(ctx context.Context, c *registry.Command) (registry.Result, error)
}

// Options holds the dependencies of a Server.
type Options struct {
	ClusterID  string
	Clock      env.Clock
	Store      Store
	Authorizer access.Authorizer
	// Require is like Authorizer, but writes a denial to the audit log.
	Require  func(a access.Action, request string) bool
	Audit    *audit.Log     // may be nil
	Quotas   *quota.Manager // may be nil
	BytesMax int64          // moldau.schema.registry.max.bytes
}

// Server is the HTTP handler of the registry. It takes the client from httpserver.Principal. It has no
// goroutines, and is safe for concurrent use.
type Server struct {
	opt          Options
	routes       []route
	turns        *fair.Turns // for parsing and checking
	locks        subjectLocks
	fingerprints fingerprintCache
	bodyBytes    atomic.Int64    // held by the requests with large bodies
	responses    [6]atomic.Int64 // by the first digit of the status
	staleChecks  atomic.Int64    // compatibility checks that were repeated after a concurrent change
}

const (
	contentType = "application/vnd.schemaregistry.v1+json"
	// requestTimeout limits the waits of a request. It is below the listener's write timeout, so that
	// the client gets the error.
	requestTimeout = 25 * time.Second
	// turnsMax limits the memory of concurrent checks.
	turnsMax = 2
)

// New returns a Server.
func New(opt Options) *Server {
	turns := min(max(runtime.GOMAXPROCS(0)/4, 1), turnsMax) // a quarter of the CPUs, but at least one
	return &Server{opt: opt, routes: newRoutes(), turns: fair.NewTurns(turns)}
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := newCall(s, r)
	defer c.release()
	// A client that has exceeded its quota is delayed, because serializers would not retry a
	// rejection.
	c.awaitQuota()
	response, err := c.dispatch(w.Header())
	status := http.StatusOK
	if err != nil {
		var rejection *registry.Error
		if !errors.As(err, &rejection) {
			rejection = registry.Errorf(registry.Unavailable, "the request cannot be served now; try again: %v", err)
		}
		response = rejection
		status = rejection.Code.Status()
	}
	if status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	s.responses[status/100].Add(1)
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	// The responses hold only values that encode, so this fails only if the client has gone.
	_ = writeBody(w, response)
}

// getClusterID names the cluster. The registry has the name that Confluent's has by default.
func (c *call) getClusterID() (any, error) {
	clusters := map[string]string{"kafka-cluster": c.opt.ClusterID, "schema-registry-cluster": "schema-registry"}
	return map[string]any{"id": "", "scope": map[string]any{"path": []string{}, "clusters": clusters}}, nil
}

// rawBody is a response that is not encoded as JSON.
type rawBody string

// streamedBody is a response that may be too large to encode at once.
type streamedBody func(w http.ResponseWriter) error

func writeBody(w http.ResponseWriter, response any) error {
	switch response := response.(type) {
	case rawBody:
		_, err := w.Write([]byte(response))
		return err
	case streamedBody:
		return response(w)
	}
	encoded, err := json.Marshal(response)
	if err != nil {
		return err
	}
	_, err = w.Write(encoded)
	return err
}

// streamList returns a response with a JSON array, which holds the result of convert for each item.
func streamList[T, J any](items []T, convert func(T) J) streamedBody {
	return func(w http.ResponseWriter) error {
		if err := writeBody(w, rawBody("[")); err != nil {
			return err
		}
		separator := rawBody("")
		for _, item := range items {
			if err := errors.Join(writeBody(w, separator), writeBody(w, convert(item))); err != nil {
				return err
			}
			separator = ","
		}
		return writeBody(w, rawBody("]"))
	}
}
