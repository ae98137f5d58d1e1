package objectstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
)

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
	return requestFailure(host, err)
}

func (b *cloudBucket) classifyRejection(r *rejection) error {
	service := b.service.describe()
	return r.explain(fmt.Sprintf("%s responded %v", service.host, r), remedies{
		host:        service.host,
		bucket:      fmt.Sprintf("bucket or container %q", b.Bucket),
		credentials: "correct the credentials from " + service.source,
		permission: fmt.Sprintf("the credentials from %s must be valid and have the role %s, "+
			"and the network rules must admit this machine", service.source, service.role),
	})
}
