package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// Call runs one of Moldau's own operations, and words its error for the user. topic is the one that
// the operation concerns, or empty. Against Apache Kafka, the error wraps adminop.ErrUnsupported.
func Call[Q, R any](ctx context.Context, to kmsg.Requestor, op adminop.Op[Q, R], request Q, topic string) (R, error) {
	result, err := op.Call(ctx, to.Request, request)
	if errors.Is(err, adminop.ErrUnsupported) {
		// Kafka's code tells the callers that a retry is useless.
		return result, &Error{Message: err.Error(), Err: errors.Join(err, kerr.UnsupportedVersion)}
	}
	if refusal, ok := errors.AsType[*adminop.Error](err); ok && refusal.Code != errcode.None {
		err = TranslateError(kerr.ErrorForCode(int16(refusal.Code)), topic, refusal.Message)
	}
	_, wasNotSent := errors.AsType[*dialError](err)
	err = TranslateFor(err, topic)
	if op.IsRead || wasNotSent {
		return result, err
	}
	return result, DoubtIfUnanswered(err)
}

const noTopic = ""

// CallBroker is Call for one broker, which the error names.
func CallBroker[Q, R any](ctx context.Context, cl *Client, id int32, op adminop.Op[Q, R], request Q) (R, error) {
	result, err := Call(ctx, cl.Kafka.Broker(int(id)), op, request, noTopic)
	if err != nil {
		return result, fmt.Errorf("broker %d: %w", id, err)
	}
	return result, nil
}

// CallController is Call for an operation that the active controller runs.
func CallController[Q, R any](
	ctx context.Context, cl *Client, op adminop.Op[Q, R], request Q, topic string,
) (R, error) {
	return Call(ctx, viaController{cl}, op, request, topic)
}

// viaController is a Requestor for the operations that the active controller runs.
type viaController struct{ client *Client }

func (v viaController) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return v.client.Request(ctx, forwardedRequest{req})
}

// forwardedRequest makes franz-go wait as long as a broker waits for the controller by default.
type forwardedRequest struct{ kmsg.Request }

var _ kmsg.TimeoutRequest = forwardedRequest{}

func (forwardedRequest) Timeout() int32 { return 30_000 }
