package api

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// operation is a row of the table operations. Q and R are as in adminop.Op.
type operation[Q, R any] struct {
	op    adminop.Op[Q, R]
	needs permissions
	// anyListener adds the controller listeners, and so the dedicated controllers.
	anyListener bool
	// audit, if set, describes an authorized request for the audit log, or returns "". An entry that
	// depends on the broker's state comes from the handler, or from the metadata records.
	audit func(Q) string
	// A row has one of these. start is for a response that waits for the controller, or whose work
	// must end when the client disconnects, or that has a region.
	handle func(*Handlers, *server.Call, Q) (R, error)
	start  func(*Handlers, *server.Call, Q) server.Pending
}

// permissions says what the caller of an operation needs.
type permissions struct {
	cluster []access.Operation // all of these
	group   access.Operation   // on the share group that the request names; zero for none
	// inHandler describes the checks of topics, which only the handler can resolve or filter.
	inHandler string
	// orNode also admits the nodes of this cluster, which pass on the requests of clients that they
	// have authorized.
	orNode bool
	// isOptional keeps denials out of the audit log, because clients routinely ask and manage without.
	isOptional bool
}

func allOf(ops ...access.Operation) []access.Operation { return ops }

// anyOperation is an operation of any types.
type anyOperation interface {
	describe() (spec adminop.Spec, needs permissions, anyListener bool)
	serve(h *Handlers, c *server.Call, encoded []byte) server.Pending
}

func (o operation[Q, R]) describe() (adminop.Spec, permissions, bool) {
	return adminop.Spec(o.op), o.needs, o.anyListener
}

// serve counts, authorizes, decodes and audits a request, and passes it to its handler.
func (o operation[Q, R]) serve(h *Handlers, c *server.Call, encoded []byte) server.Pending {
	h.operations[o.op.Name].requests.Add(1)
	c.Operation = o.op.Name
	refuse := func(code errcode.Code, message string) server.Pending {
		return respondNow(adminop.Failure(&adminop.Error{Code: code, Message: message}), c.Version)
	}
	if !o.anyListener && c.Listener.Kind&onBroker == 0 {
		return refuse(errcode.MismatchedEndpointType, o.op.Name+" is served by brokers, not on a controller listener")
	}
	needed := o.needs.cluster
	if o.needs.orNode && c.Internal() {
		needed = allOf(access.ClusterAction)
	}
	isAllowed := h.authorizeCluster
	if o.needs.isOptional {
		isAllowed = h.isAuthorizedOnCluster
	}
	for _, op := range needed {
		if !isAllowed(c, op) {
			return refuse(errcode.ClusterAuthorizationFailed, op.String()+" permission on the cluster is required")
		}
	}
	request, err := o.op.ParseRequest(encoded)
	if errors.Is(err, wire.ErrUnknownField) {
		return refuse(errcode.InvalidRequest, fmt.Sprintf("%s: %v", o.op.Name, err))
	}
	if err != nil {
		return refuse(errcode.InvalidRequest, fmt.Sprintf("malformed %s request: %.200v", o.op.Name, err))
	}
	if o.needs.group != 0 {
		group := any(request).(interface{ GroupID() string }).GroupID()
		if outcome := h.admitShareGroup(c, o.needs.group, group); outcome.Code != errcode.None {
			return refuse(outcome.Code, outcome.Message)
		}
	}
	if o.audit != nil {
		if detail := o.audit(request); detail != "" {
			h.auditRequest(c, "cluster", access.ClusterName, "%s", detail)
		}
	}
	if o.start != nil {
		return o.start(h, c, request)
	}
	return respondNow(o.op.Response(o.handle(h, c, request)), c.Version)
}

// boundOperation is an operation on one node.
type boundOperation struct {
	anyOperation
	onController bool
	requests     atomic.Int64
}

// bindOperations indexes the operations by name.
func (h *Handlers) bindOperations() {
	h.operations = map[string]*boundOperation{}
	for _, o := range operations {
		spec, _, _ := o.describe()
		h.operations[spec.Name] = &boundOperation{anyOperation: o, onController: spec.OnController}
	}
}

// findOperation returns the operation that req carries, or nil if it carries no known one.
func (h *Handlers) findOperation(req kmsg.Request) (o *boundOperation, encoded []byte) {
	name, encoded := adminop.Open(req)
	return h.operations[name], encoded
}

// WriteOperationMetrics writes the number of requests for each operation.
func (h *Handlers) WriteOperationMetrics(w *metric.Writer) {
	for _, o := range operations {
		spec, _, _ := o.describe()
		w.Counter("moldau_operation_requests_total", "Requests for Moldau's own operations, including refused ones",
			h.operations[spec.Name].requests.Load(), "operation", spec.Name)
	}
}

// report adapts a handler that has no request and cannot fail.
func report[R any](read func(*Handlers) R) func(*Handlers, *server.Call, adminop.None) (R, error) {
	return func(h *Handlers, _ *server.Call, _ adminop.None) (R, error) { return read(h), nil }
}

func topicDenial(op access.Operation) error {
	message := op.String() + " permission on the topic is required"
	return &adminop.Error{Code: errcode.TopicAuthorizationFailed, Message: message}
}
