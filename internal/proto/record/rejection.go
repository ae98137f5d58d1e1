package record

import (
	"fmt"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// Rejection describes why a batch was rejected, in the terms of a Produce response.
type Rejection struct {
	Code    errcode.Code
	Message string        // human-readable
	Records []RecordError // invalid records by ascending index; empty for a batch-level error
}

// RecordError describes why one record is invalid (KIP-467).
type RecordError struct {
	Index   int32 // in the batch, from 0
	Message string
}

// String formats the code and the message on one line.
func (r *Rejection) String() string { return fmt.Sprintf("%v: %s", r.Code, r.Message) }

func reject(code errcode.Code, format string, args ...any) *Rejection {
	return &Rejection{Code: code, Message: fmt.Sprintf(format, args...)}
}
