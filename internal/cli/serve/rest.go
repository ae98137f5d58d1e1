package serve

import (
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/web/restproxy"
)

// newRESTProxy creates the REST proxy for a broker. The proxy uses a Kafka client library, so
// package broker gets this function instead of importing it.
func newRESTProxy(o broker.RESTOptions) broker.RESTProxy { return restproxy.New(restproxy.Options(o)) }
