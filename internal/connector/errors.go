package connector

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
)

// errPermanent is the cause of the errors of Stopf.
var errPermanent = errors.New("the connector needs an operator")

// Stopf returns an error that ends the connector instead of being retried. hint is the remedy.
func Stopf(hint, format string, args ...any) error {
	return &admin.Error{Message: fmt.Sprintf(format, args...), Hint: hint, Err: errPermanent}
}

// IsPermanent reports whether a retry cannot help: err is from Stopf, or Kafka has denied a login or
// a right.
func IsPermanent(err error) bool {
	permanent := []error{
		errPermanent,
		kerr.SaslAuthenticationFailed,
		kerr.TopicAuthorizationFailed,
		kerr.GroupAuthorizationFailed,
		kerr.ClusterAuthorizationFailed,
		kerr.TransactionalIDAuthorizationFailed,
	}
	return slices.ContainsFunc(permanent, func(target error) bool { return errors.Is(err, target) })
}

// foreignError is the error of a process whose name belongs to another connector.
type foreignError struct{ error }

func (e foreignError) Unwrap() error { return e.error }

// OfAnotherConnector marks an error, which may be nil, so that RunShared leaves the status of the name alone.
func OfAnotherConnector(err error) error {
	if err == nil {
		return nil
	}
	return foreignError{err}
}
