package broker

import (
	"net"
	"net/http"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/kit/resolver"
	"github.com/moldau/moldau/internal/node/listener/httpserver"
	"github.com/moldau/moldau/internal/node/listener/prelogin"
	"github.com/moldau/moldau/internal/security/saslclient"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

// The timeouts of a request to the REST proxy cover its longest wait for records. The proxy extends them
// for a request or a response that streams records.
const (
	restReadTimeout  = 30 * time.Second
	restWriteTimeout = 2 * time.Minute
)

// RESTProxy serves produce, consume and queues over HTTP.
type RESTProxy interface {
	http.Handler
	WriteMetrics(*metric.Writer)
	// Close ends the proxy's requests and connections.
	Close()
}

// RESTOptions tells the REST proxy how to connect to this broker as a client. It contains none of the
// node's credentials. It has the same fields as restproxy.Options, to which it is converted.
type RESTOptions struct {
	ClusterID string
	// Advertised is the address of the Kafka listener, and Local the one to dial in its place.
	Advertised, Local string
	Resolver          *resolver.Resolver        // the node's own
	TLS               func() *tlsconfig.Context // nil if that listener has no TLS
	RequestsMax       int                       // limits the requests that hold a Kafka client at once
	MemoryBytes       int                       // limits the memory of all requests
	// Login returns the client of a request, and the credentials that the proxy uses for it.
	Login func(*http.Request) (principal string, credentials saslclient.Config)
	// Groups returns the groups in that client's token.
	Groups func(*http.Request) *access.Groups
	// IsLoginValid reports whether those credentials would still be accepted.
	IsLoginValid func(*http.Request) (bool, error)
	// Authorize checks the ACLs. A quiet denial is not audited.
	Authorize     func(r *http.Request, op access.Operation, resource access.Resource, name string, quiet bool) bool
	BatchBytesMax func(topic string) int32 // max.message.bytes
	// Registry reaches the schema registry for a client. It returns nil if this node serves none.
	Registry func(principal string, groups *access.Groups, host string) http.RoundTripper
}

// serveREST opens the port of the REST proxy, if it is enabled and newProxy is not nil.
func (b *Broker) serveREST(newProxy func(RESTOptions) RESTProxy) (err error) {
	c := b.config.HTTPAPIs
	if newProxy == nil || c.RESTListener == "" {
		return nil
	}
	o := RESTOptions{
		ClusterID:   b.logs.ClusterID(),
		RequestsMax: c.RESTRequestsMax,
		MemoryBytes: int(b.memoryLimit.RESTBytes()),
		Login: func(r *http.Request) (string, saslclient.Config) {
			credentials, _ := httpserver.Credentials(r) // an anonymous client has none
			return httpserver.Principal(r), credentials
		},
		Groups:        httpserver.Groups,
		IsLoginValid:  httpserver.IsLoginValid,
		Authorize:     b.authorizeRequest,
		BatchBytesMax: func(topic string) int32 { return b.dynamic.Topic(b.cluster.Image(), topic).MaxMessageBytes },
		Registry:      b.registryTransport,
	}
	o.Advertised, o.Local, o.TLS = b.accessTo(c.Listener)
	o.Resolver = b.brokerDialer.Resolver
	proxy := newProxy(o)
	b.restProxy.Store(&proxy)
	b.onStop(proxy.Close)
	route := httpserver.Route{
		Handler:         proxy,
		Login:           b.apiLogin(),
		ReadTimeout:     restReadTimeout,
		WriteTimeout:    restWriteTimeout,
		HasMemoryBudget: true,
	}
	route.Login.Certificate = false // the proxy cannot log in with the key of a client
	b.restAddress, err = b.serveAPI(config.RESTListenerKey, c.RESTListener, route)
	return err
}

// accessTo tells a client in this process how to reach a listener: its advertised address, the address to
// dial in its place, and its TLS settings without the node's certificate, or nil.
func (b *Broker) accessTo(listener string) (advertised, local string, tls func() *tlsconfig.Context) {
	for _, l := range b.advertised(b.config.AdvertisedListeners) {
		if l.Name == listener {
			advertised = l.Addr()
		}
	}
	if bound, ok := b.boundListeners[listener]; ok {
		local = config.Listener{Host: localHost(bound.listener.Host), Port: int32(bound.port)}.Addr()
	}
	if current := b.certs.Source(listener); current != nil {
		tls = func() *tlsconfig.Context { return current().WithoutIdentity() }
	}
	return advertised, local, tls
}

// authorizeRequest checks the ACLs for the client of an HTTP request. A quiet denial is not audited.
func (b *Broker) authorizeRequest(
	r *http.Request, op access.Operation, resource access.Resource, name string, quiet bool,
) bool {
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // an empty host matches only the wildcard
	a := access.Action{
		Principal: httpserver.Principal(r),
		Groups:    httpserver.Groups(r),
		Host:      host,
		Listener:  prelogin.HTTPListener,
		Operation: op,
		Resource:  resource,
		Name:      name,
	}
	if quiet {
		return b.guard.Authorizer.Authorize(a).Allowed
	}
	return b.guard.Require(a, r.URL.Path)
}

func (b *Broker) writeRESTMetrics(w *metric.Writer) {
	if proxy := b.restProxy.Load(); proxy != nil {
		(*proxy).WriteMetrics(w)
	}
}
