package cli

import (
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/restproxy"
)

// newRESTProxy creates the REST proxy for a broker, which must not import its clients.
func newRESTProxy(o broker.RESTOptions) broker.RESTProxy { return restproxy.New(restproxy.Options(o)) }
