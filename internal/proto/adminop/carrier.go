// Package adminop declares the operations that Moldau adds to Kafka's protocol for its own clients.
// The table in node/api gives each one its handler and its permissions.
//
// An operation travels in a tagged field of DescribeCluster, the carrier, so that any Kafka client
// can send it with its own TLS and SASL. Every kind of listener serves that request. To Apache Kafka
// it is a cheap read that needs no permission, and the response then lacks the field.
package adminop

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Spec is the part of an operation that does not depend on its types.
type Spec struct {
	Name string // on the wire, in the audit log and in metrics
	// IsBulk raises the size limit of a request that grows with the cluster.
	IsBulk bool
	// IsRead means that the operation changes nothing, so that a broker may ignore the fields of a later
	// release. It refuses any other operation that sets one.
	IsRead bool
	// OnController means that any node forwards the request to the active controller.
	OnController bool
}

// RequestBytesMax returns the size limit of the encoded request.
func (s Spec) RequestBytesMax() int {
	if s.IsBulk {
		return 100 << 20
	}
	return 256 << 10 // admits the longest group ID, fully escaped
}

// Op is an operation with the request Q and the response R. Both are encoded as JSON. Its methods are
// compiled for each operation, so they leave the work to code that is not generic.
type Op[Q, R any] Spec

// None is the request or the response of an operation that has none.
type None struct{}

// withPayload is a response with bytes that are too many to encode as JSON.
type withPayload interface{ Payload() *[]byte }

// ErrUnsupported is wrapped by the error for a broker that does not know an operation.
var ErrUnsupported = errors.New("this needs Moldau")

// Error is a failure that the broker has reported.
type Error struct {
	Code    errcode.Code // None if Kafka has no code for it
	Message string       // may be empty if there is a code
}

func (e *Error) Error() string {
	switch {
	case e.Code == errcode.None:
		return e.Message
	case e.Message == "":
		return e.Code.String()
	}
	return fmt.Sprintf("%s (%s)", e.Message, e.Code)
}

// CodeOf returns the code of the Error that err wraps, or None.
func CodeOf(err error) errcode.Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return errcode.None
}

// A Sender delivers a request, as the Request methods of franz-go do.
type Sender = func(context.Context, kmsg.Request) (kmsg.Response, error)

// Call runs the operation. Its error is that of send, an *Error, or wraps ErrUnsupported or
// wire.ErrMalformed.
func (o Op[Q, R]) Call(ctx context.Context, send Sender, request Q) (result R, err error) {
	err = Spec(o).call(ctx, send, request, &result)
	return result, err
}

func (s Spec) call(ctx context.Context, send Sender, request, result any) error {
	resp, err := send(ctx, s.encodeRequest(request))
	// Kafka has the carrier since 2.8. franz-go does not export its error for an older broker.
	if err != nil && strings.HasPrefix(err.Error(), "broker is too old") {
		return s.unsupported()
	}
	if err != nil {
		return err
	}
	return s.decodeResponse(resp, result)
}

func (s Spec) unsupported() error {
	return fmt.Errorf("%w: the broker does not know the operation %s", ErrUnsupported, s.Name)
}

// Request returns the carrier of a request. Its field holds the name, a space and the request.
func (o Op[Q, R]) Request(request Q) kmsg.Request { return Spec(o).encodeRequest(request) }

func (s Spec) encodeRequest(request any) kmsg.Request {
	encoded, err := json.Marshal(request)
	must.True(err == nil, "encode the request of %s: %v", s.Name, err)
	carrier := kmsg.NewPtrDescribeClusterRequest()
	carrier.UnknownTags.Set(wire.OperationTag, append([]byte(s.Name+" "), encoded...))
	return carrier
}

// Open returns the name and the encoded request of the operation in req. The name is empty if req
// carries none.
func Open(req kmsg.Request) (name string, encoded []byte) {
	carrier, ok := req.(*kmsg.DescribeClusterRequest)
	if !ok {
		return "", nil
	}
	prefix, encoded, _ := bytes.Cut(wire.TaggedField(&carrier.UnknownTags, wire.OperationTag), []byte(" "))
	return string(prefix), encoded
}

// ParseRequest decodes a request that Open has returned.
func (o Op[Q, R]) ParseRequest(encoded []byte) (request Q, err error) {
	err = Spec(o).decodeRequest(encoded, &request)
	return request, err
}

func (s Spec) decodeRequest(encoded []byte, request any) error {
	if limit := s.RequestBytesMax(); len(encoded) > limit {
		return fmt.Errorf("it exceeds %d bytes", limit)
	}
	if s.IsRead {
		return json.Unmarshal(encoded, request)
	}
	return wire.UnmarshalStrict(encoded, request)
}

// Response returns the carrier of err, or of result if err is nil.
func (o Op[Q, R]) Response(result R, err error) kmsg.Response { return encodeResponse(&result, err) }

func encodeResponse(result any, err error) kmsg.Response {
	if err != nil {
		return Failure(err)
	}
	encoded, err := json.Marshal(result)
	if err != nil {
		return Failure(err)
	}
	carrier := kmsg.NewPtrDescribeClusterResponse()
	carrier.UnknownTags.Set(wire.OperationTag, encoded)
	if r, ok := result.(withPayload); ok {
		carrier.UnknownTags.Set(wire.PayloadTag, *r.Payload())
	}
	return carrier
}

// AnnouncePayload takes an encoded Response whose payload is empty, and changes the payload's length
// to n. The caller sends these bytes after it, which saves copying them.
func AnnouncePayload(encoded []byte, n int) []byte {
	last := len(encoded) - 1 // the payload has the highest tag, so its length ends the carrier
	must.True(encoded[last] == 0, "the response does not end with an empty payload")
	return binary.AppendUvarint(encoded[:last], uint64(n))
}

// Failure returns the carrier of an error of any operation.
func Failure(err error) kmsg.Response {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		e = &Error{Message: err.Error()}
	}
	carrier := kmsg.NewPtrDescribeClusterResponse()
	carrier.ErrorCode = int16(e.Code)
	carrier.ErrorMessage = &e.Message
	carrier.UnknownTags.Set(wire.OperationTag, []byte("null")) // shows that the operation is known
	return carrier
}

// ParseResponse returns what the response to a Request carries. A payload aliases resp.
func (o Op[Q, R]) ParseResponse(resp kmsg.Response) (result R, err error) {
	err = Spec(o).decodeResponse(resp, &result)
	return result, err
}

func (s Spec) decodeResponse(resp kmsg.Response, result any) error {
	carrier := resp.(*kmsg.DescribeClusterResponse)
	encoded := wire.TaggedField(&carrier.UnknownTags, wire.OperationTag)
	switch {
	case encoded == nil:
		return s.unsupported()
	case carrier.ErrorMessage != nil:
		return &Error{Code: errcode.Code(carrier.ErrorCode), Message: *carrier.ErrorMessage}
	}
	if err := json.Unmarshal(encoded, result); err != nil {
		return fmt.Errorf("%w: response to %s: %w", wire.ErrMalformed, s.Name, err)
	}
	if r, ok := result.(withPayload); ok {
		*r.Payload() = wire.TaggedField(&carrier.UnknownTags, wire.PayloadTag)
	}
	return nil
}
