package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// DeadLettersRequest is the body of WriteDeadLetters, Moldau's own request with which one broker
// has another append a batch to a share group's dead-letter topic. It differs from a Produce
// request with acks=all in that the topic's limits for sizes and timestamps do not apply.
type DeadLettersRequest struct {
	Topic ident.TopicID
	Index int32
	Batch []byte // one record batch
}

// AppendTo appends the encoded request to dst.
func (r DeadLettersRequest) AppendTo(dst []byte) []byte {
	dst = append(dst, r.Topic[:]...)
	dst = binary.BigEndian.AppendUint32(dst, uint32(r.Index))
	return append(dst, r.Batch...)
}

// ParseDeadLettersRequest decodes a request, whose batch aliases body and is not checked. It returns
// ErrMalformed if body is too short.
func ParseDeadLettersRequest(body []byte) (r DeadLettersRequest, err error) {
	const batchAt = len(r.Topic) + 4 // after the topic ID and the partition index
	if len(body) < batchAt {
		return r, fmt.Errorf("%w: WriteDeadLetters request of %d bytes", ErrMalformed, len(body))
	}
	r.Topic = ident.TopicID(body)
	r.Index = int32(binary.BigEndian.Uint32(body[len(r.Topic):]))
	r.Batch = body[batchAt:]
	return r, nil
}

// DeadLettersResponse is the body of a WriteDeadLetters response. The code None means that the high
// watermark has passed the batch. After an error, the batch may or may not be in the log.
type DeadLettersResponse struct {
	Code    errcode.Code
	Message string // may be empty
}

// AppendTo appends the encoded response to dst.
func (r DeadLettersResponse) AppendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(r.Code))
	return append(dst, r.Message...)
}

// ParseDeadLettersResponse decodes a response. It returns ErrMalformed if body is too short.
func ParseDeadLettersResponse(body []byte) (DeadLettersResponse, error) {
	if len(body) < 2 {
		return DeadLettersResponse{}, fmt.Errorf("%w: WriteDeadLetters response of %d bytes", ErrMalformed, len(body))
	}
	return DeadLettersResponse{Code: errcode.Code(binary.BigEndian.Uint16(body)), Message: string(body[2:])}, nil
}
