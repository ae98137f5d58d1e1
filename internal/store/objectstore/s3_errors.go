package objectstore

import (
	"context"
	"crypto/tls"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// classify converts an error of the client, which may be nil, to one of this package's errors and
// adds the remedy. action is the IAM action of the request.
func (s *S3) classify(ctx context.Context, action string, err error) error {
	if err == nil {
		return nil
	}
	endpoint := s.client.EndpointURL()
	var (
		response    minio.ErrorResponse
		certificate *tls.CertificateVerificationError
		syntax      *xml.SyntaxError
		element     xml.UnmarshalError
	)
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, context.DeadlineExceeded):
		return fmt.Errorf("%w: no response from %s: %w", ErrUnavailable, endpoint, cause)
	case cause != nil:
		return cause
	case errors.As(err, new(credentialError)): // no credentials were found; it is already classified
		return err
	case errors.As(err, &response) && response.StatusCode != 0:
		return s.classifyResponse(action, response)
	case errors.As(err, &certificate):
		return fmt.Errorf("%w: the certificate of %s is not trusted: %v; "+
			"correct the host name, or set AWS_CA_BUNDLE to the file of its authority",
			ErrEndpoint, endpoint, certificate.Err)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w: %s does not use TLS; begin the endpoint with http://", ErrEndpoint, endpoint)
	case errors.As(err, &syntax), errors.As(err, &element):
		return fmt.Errorf("%w: %s is not an S3 server: %v", ErrEndpoint, endpoint, err)
	}
	return requestFailure(endpoint.String(), err)
}

// classifyWrite is classify for a request that creates an object.
func (s *S3) classifyWrite(ctx context.Context, action string, err error) error {
	var response minio.ErrorResponse
	errors.As(err, &response)
	err = s.classify(ctx, action, err)
	hasOptions := s.encryption != nil || s.storageClass != ""
	switch {
	case errors.Is(err, ErrPermission):
		return fmt.Errorf("%w. If that is allowed, the policy may demand a certain server-side encryption, "+
			"KMS key or storage class, or deny the use of the key; see docs/operate/tiered-storage/s3.md", err)
	case hasOptions && rejectsWriteOptions(response.Code):
		return fmt.Errorf("%w: %s; correct the server-side encryption, the KMS key or the storage class",
			ErrWriteOptions, s.describe(response))
	}
	return err
}

// rejectsWriteOptions reports whether servers use an error code for an encryption, a KMS key or a
// storage class that they do not have.
func rejectsWriteOptions(code string) bool {
	switch code {
	case "InvalidStorageClass", "InvalidEncryptionAlgorithmError", "InvalidEncryptionMethod", "InvalidArgument",
		"InvalidRequest", "NotImplemented", "KMS.NotFoundException", "KMS.DisabledException",
		"KMS.InvalidKeyUsageException", "KMS.KMSInvalidStateException", "kms:KeyNotFound":
		return true
	}
	return false
}

func (s *S3) describe(r minio.ErrorResponse) string {
	message, _, _ := strings.Cut(r.Message, "\n")
	return fmt.Sprintf("%s responded %s (%.200s)", s.client.EndpointURL(), r.Code, message)
}

func (s *S3) classifyResponse(action string, response minio.ErrorResponse) error {
	r := &rejection{status: response.StatusCode, code: response.Code}
	detail := s.describe(response)
	kind := r.meaning().kind
	if isS3Error := !strings.HasPrefix(r.code, fmt.Sprint(r.status)); kind == nil && !isS3Error {
		return fmt.Errorf("%w: %s; use the scheme, host and port of the S3 API", ErrEndpoint, detail)
	}
	if kind == ErrEndpoint && response.Region != "" {
		detail += " for a bucket in " + response.Region
	}
	source := s.credentials.source()
	return r.explain(detail, remedies{
		host:        s.client.EndpointURL().String(),
		bucket:      fmt.Sprintf("bucket %q", s.Bucket),
		credentials: "correct the access key and the secret key from " + source,
		permission:  fmt.Sprintf("allow %s on the bucket for the credentials from %s", action, source),
	})
}
