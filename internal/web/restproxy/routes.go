package restproxy

import (
	"io"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
)

// A handler writes a response, or returns an error without having written one.
type handler func(*request) error

// methods holds the handlers of one path.
type methods map[string]handler

// apiPaths lists the operations of openapi.json.
func apiPaths() map[string]methods {
	return map[string]methods{
		"/openapi.json":   {"GET": (*request).describeAPI},
		"/topics":         {"GET": (*request).listTopics},
		"/topics/{topic}": {"GET": (*request).describeTopic, "POST": (*request).produceV2},
		"/topics/{topic}/records": {
			"GET":     (*request).read,
			"POST":    (*request).receiveWebhook,
			"OPTIONS": (*request).allowWebhook,
		},
		"/topics/{topic}/partitions/{partition}":         {"POST": (*request).produceV2},
		"/topics/{topic}/partitions/{partition}/records": {"GET": (*request).read},
		"/groups/{group}/offsets":                        {"GET": (*request).listOffsets, "POST": (*request).commit},
		"/queues/{queue}":                                {"GET": (*request).countQueue},
		"/queues/{queue}/receive":                        {"POST": (*request).receive},
		"/queues/{queue}/acknowledge":                    {"POST": (*request).acknowledge},
		"/v3/clusters":                                   {"GET": (*request).listClusters},
		"/v3/clusters/{cluster}/topics/{topic}/records":  {"POST": (*request).produceV3},
	}
}

func (p *Proxy) routes() http.Handler {
	mux := http.NewServeMux()
	for pattern, m := range apiPaths() {
		mux.Handle(pattern, p.serve(m.dispatch))
	}
	notFound := p.serve(func(rq *request) error {
		return errorf(http.StatusNotFound, "%.200q is not a path of this API; see /openapi.json", rq.r.URL.Path)
	})
	mux.Handle("/", notFound)
	mux.Handle("/{$}", p.serve(methods{"GET": (*request).describeAPI}.dispatch))
	mux.Handle("/consumers/", p.serve(rejectConsumerInstances))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if escaped := r.URL.EscapedPath(); escaped != path.Clean(escaped) {
			notFound.ServeHTTP(w, r) // the mux would redirect, and a client may take that for a success
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func (m methods) dispatch(rq *request) error {
	if h := m[rq.r.Method]; h != nil {
		return h(rq)
	}
	allowed := strings.Join(slices.Sorted(maps.Keys(m)), ", ")
	rq.w.Header().Set("Allow", allowed)
	return errorf(http.StatusMethodNotAllowed, "this path allows only %s", allowed)
}

func rejectConsumerInstances(*request) error {
	return errorf(http.StatusNotImplemented, "consumer instances are not supported; "+
		"read with GET /topics/TOPIC/records?group=GROUP and commit with POST /groups/GROUP/offsets, "+
		"or share the work with POST /queues/QUEUE/receive")
}

func (rq *request) describeAPI() error {
	rq.writeHeader(http.StatusOK, mediaJSON)
	_, _ = io.WriteString(rq.w, openAPI) // an error means that the client has gone
	return nil
}
