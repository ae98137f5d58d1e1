package restproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// The error codes with five digits begin with their HTTP status, as in Confluent's API. Others are the
// status itself.
const (
	codeUnauthenticated  = 40101
	codeForbidden        = 40301
	codeUnknownTopic     = 40401
	codeUnknownPartition = 40402
	codeUnknownSchema    = 40403
	codeUnknownGroup     = 40404
	codeGroupInUse       = 40901
	codeOutOfRange       = 40902
	codeLockEnded        = 40903 // a share group's acquisition lock on the record to acknowledge
	codeTooLarge         = 41301
	codeNoKeySchema      = 42201
	codeNoValueSchema    = 42202
	codeSchemaMismatch   = 42203
	codeInvalidSchema    = 42205
	codeRejected         = 42206
	codeQuota            = 42901
	codeUnavailable      = 50301
)

// messageBytesMax limits a message, which may quote the request and is repeated for each record.
const messageBytesMax = 600

// apiError is the body of an error response.
type apiError struct {
	Code    int    `json:"error_code"`
	Message string `json:"message"`

	retryAfter time.Duration // 0 selects a default
}

func errorf(code int, format string, args ...any) *apiError {
	message := fmt.Sprintf(format, args...)
	if len(message) > messageBytesMax {
		message = message[:messageBytesMax] + "…"
	}
	return &apiError{Code: code, Message: message}
}

// unprocessable is for a request that has the form that openapi.json describes, and cannot be carried out.
func unprocessable(format string, args ...any) *apiError {
	return errorf(http.StatusUnprocessableEntity, format, args...)
}

func badRequest(format string, args ...any) *apiError {
	return errorf(http.StatusBadRequest, format, args...)
}

func (e *apiError) Error() string { return e.Message }

func (e *apiError) status() int {
	if e.Code >= 1000 { // such as 40401, whose first three digits are the status
		return e.Code / 100
	}
	return e.Code
}

// within names the part of the request that an error concerns.
func within(part string, err error) *apiError {
	e := toAPIError(err)
	named := errorf(e.Code, "%s: %s", part, e.Message)
	named.retryAfter = e.retryAfter
	return named
}

// toAPIError converts the error of a Kafka client. It reports an unknown error as unavailable,
// because a retry may succeed.
func toAPIError(err error) *apiError {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errorf(codeUnavailable, "timed out waiting for the brokers")
	}
	if errors.Is(err, context.Canceled) {
		return errorf(codeUnavailable, "the connection is closing, or this node is shutting down")
	}
	code := codeUnavailable
	if e, ok := errors.AsType[*kerr.Error](err); ok {
		code = codeOf(errcode.Code(e.Code))
	}
	return errorf(code, "%v", admin.Translate(err))
}

func codeOf(code errcode.Code) int {
	switch code {
	case errcode.SaslAuthenticationFailed:
		return codeUnauthenticated
	case errcode.TopicAuthorizationFailed, errcode.GroupAuthorizationFailed, errcode.ClusterAuthorizationFailed:
		return codeForbidden
	case errcode.UnknownTopicOrPartition, errcode.UnknownTopicID, errcode.InvalidTopicException:
		return codeUnknownTopic
	case errcode.GroupIDNotFound, errcode.InvalidGroupID:
		return codeUnknownGroup
	case errcode.UnknownMemberID, errcode.IllegalGeneration, errcode.RebalanceInProgress, errcode.StaleMemberEpoch:
		return codeGroupInUse
	case errcode.OffsetOutOfRange:
		return codeOutOfRange
	case errcode.MessageTooLarge, errcode.RecordListTooLarge, errcode.OffsetMetadataTooLarge,
		errcode.InvalidCommitOffsetSize:
		return codeTooLarge
	case errcode.InvalidRecord, errcode.InvalidTimestamp, errcode.PolicyViolation, errcode.InvalidRequest:
		return codeRejected
	case errcode.ThrottlingQuotaExceeded:
		return codeQuota
	}
	return codeUnavailable
}
