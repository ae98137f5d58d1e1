package objectstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/moldau/moldau/internal/kit/redact"
)

// rejection is a response of a cloudService that reports a failure.
type rejection struct {
	status int
	detail string // without secrets
	kind   error  // one of this package's errors, or nil if the status says it all
}

func (r *rejection) Error() string { return fmt.Sprintf("%d (%.400s)", r.status, r.detail) }

// classify converts an error of the service, which may be nil, to one of this package's errors and
// adds the remedy. It never quotes the URL of a request, which may contain a SAS token.
func (b *cloudBucket) classify(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	host := b.service.describe().host
	var (
		login       credentialError
		response    *rejection
		certificate *tls.CertificateVerificationError
		lookup      *net.DNSError
	)
	isUnknownHost := errors.As(err, &lookup) && lookup.IsNotFound && lookup.Name == host
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, context.DeadlineExceeded):
		return fmt.Errorf("%w: no response from %s: %w", ErrUnavailable, host, cause)
	case cause != nil:
		return cause
	case errors.As(err, &login):
		return login
	case errors.As(err, &response):
		return b.classifyRejection(response)
	case errors.As(err, &certificate):
		return fmt.Errorf("%w: the certificate of %s is not trusted: %v", ErrEndpoint, host, certificate.Err)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w: %s does not use TLS; begin the endpoint with http://", ErrEndpoint, host)
	case isUnknownHost && b.Scheme == schemeAzure && !b.hasSucceeded.Load(): // each account has a host name
		return fmt.Errorf("%w: there is no host %s; correct the storage account in the URL", ErrNoBucket, host)
	}
	return fmt.Errorf("%w: request to %s failed: %v", ErrUnavailable, host, redact.WithoutURL(err))
}

func (b *cloudBucket) classifyRejection(r *rejection) error {
	service := b.service.describe()
	detail := fmt.Sprintf("%s responded %v", service.host, r)
	switch {
	case errors.Is(r.kind, ErrNotFound), errors.Is(r.kind, ErrExists):
		return r.kind
	case errors.Is(r.kind, ErrNoBucket):
		return fmt.Errorf("%w: %s has no bucket or container %q; create it or correct the URL",
			ErrNoBucket, service.host, b.Bucket)
	case errors.Is(r.kind, ErrCredentials), r.status == http.StatusUnauthorized:
		return fmt.Errorf("%w: %s; correct the credentials from %s", ErrCredentials, detail, service.source)
	case r.kind != nil:
		return fmt.Errorf("%w: %s", r.kind, detail)
	case r.status == http.StatusForbidden:
		return fmt.Errorf("%w: %s; the credentials from %s must be valid and have the role %s, "+
			"and the network rules must admit this machine", ErrPermission, detail, service.source, service.role)
	case r.status == http.StatusRequestedRangeNotSatisfiable:
		return ErrRange
	case isTemporaryStatus(r.status):
		return fmt.Errorf("%w: %s", ErrUnavailable, detail)
	}
	return errors.New(detail)
}

func isTemporaryStatus(status int) bool {
	return status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
}
