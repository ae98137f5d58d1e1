package objectstore

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
)

// rejection is a response of any cloud that reports a failure.
type rejection struct {
	status int
	code   string // the error code of S3 or Azure, or Google's reason; empty if the response has none
	detail string // without secrets
	kind   error  // set if only the request tells what the response means
}

func (r *rejection) Error() string { return fmt.Sprintf("%d (%.400s)", r.status, r.detail) }

// A meaning is one of this package's errors, with the responses that have it.
type meaning struct {
	kind              error
	remedy            string // if it does not depend on the service
	s3, google, azure []string
	statuses          []int // apply if no meaning has the code
}

// meanings is the one table of what the responses of the clouds mean. Every other status from 500 on
// means ErrUnavailable.
func meanings() []meaning {
	return []meaning{
		// The request has an answer.
		{kind: ErrNotFound, s3: []string{"NoSuchKey"}, azure: []string{"BlobNotFound"}},
		{kind: ErrExists, s3: []string{"PreconditionFailed"}, azure: []string{"BlobAlreadyExists", "ConditionNotMet"}},
		{kind: ErrRange, statuses: []int{http.StatusRequestedRangeNotSatisfiable}},

		// The caller may try again.
		{
			kind: ErrUnavailable,
			s3: []string{
				"RequestTimeout", "SlowDown", "Throttling", "ThrottlingException", "KMS.ThrottlingException",
				"RequestLimitExceeded", "ConditionalRequestConflict", "OperationAborted",
			},
			google:   []string{"rateLimitExceeded", "userRateLimitExceeded"},
			azure:    []string{"PendingCopyOperation"},
			statuses: []int{http.StatusRequestTimeout, http.StatusTooManyRequests},
		},
		{kind: ErrUnavailable, remedy: "correct the clock of this machine", s3: []string{"RequestTimeTooSkewed"}},

		// The state of this object forbids the request. Other objects are not affected.
		{
			kind:   ErrArchived,
			remedy: "restore it from the archive, and check the bucket's lifecycle rules",
			s3:     []string{"InvalidObjectState"},
			azure:  []string{"BlobArchived", "BlobBeingRehydrated"},
		},
		{
			kind:   ErrLocked,
			remedy: "a retention policy or a hold forbids replacing and deleting it",
			s3:     []string{"ObjectLocked", "ObjectLockedByBucketPolicy"},
			google: []string{"retentionPolicyNotMet", "objectUnderActiveHold"},
			azure:  []string{"BlobImmutableDueToPolicy", "BlobImmutableDueToLegalHold"},
		},

		// The server lacks a feature.
		{
			kind:     ErrUnsupported,
			s3:       []string{"NotImplemented", "MethodNotAllowed"},
			azure:    []string{"UnsupportedHeader", "UnsupportedHttpVerb"},
			statuses: []int{http.StatusNotImplemented},
		},

		// The configuration is wrong.
		{
			kind:  ErrNoBucket,
			s3:    []string{"NoSuchBucket"},
			azure: []string{"ContainerNotFound", "ContainerBeingDeleted"},
		},
		{
			kind: ErrCredentials,
			s3: []string{
				"InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "InvalidTokenId", "ExpiredToken",
				"TokenRefreshRequired",
			},
			azure: []string{
				"AuthenticationFailed", "InvalidAuthenticationInfo", "KeyBasedAuthenticationNotPermitted",
			},
			statuses: []int{http.StatusUnauthorized},
		},
		{kind: ErrPermission, statuses: []int{http.StatusForbidden}},
		{
			kind:   ErrEndpoint,
			remedy: "set the region to that of the bucket",
			s3: []string{
				"PermanentRedirect", "AuthorizationHeaderMalformed", "InvalidRegion",
				"IllegalLocationConstraintException",
			},
		},
	}
}

// meaning returns the row of meanings for r. Its kind is nil if there is none.
func (r *rejection) meaning() meaning {
	if r.kind != nil {
		return meaning{kind: r.kind}
	}
	table := meanings()
	for _, m := range table {
		if slices.Contains(m.s3, r.code) || slices.Contains(m.google, r.code) || slices.Contains(m.azure, r.code) {
			return m
		}
	}
	for _, m := range table {
		if slices.Contains(m.statuses, r.status) {
			return m
		}
	}
	if r.status >= http.StatusInternalServerError {
		return meaning{kind: ErrUnavailable}
	}
	return meaning{}
}

func isTemporaryStatus(status int) bool {
	return (&rejection{status: status}).meaning().kind == ErrUnavailable
}

// remedies has the parts of error messages that differ between services.
type remedies struct {
	host, bucket            string
	credentials, permission string
}

// explain returns the error that r means. detail describes the response.
func (r *rejection) explain(detail string, service remedies) error {
	m := r.meaning()
	switch m.kind {
	case nil:
		return errors.New(detail)
	case ErrNotFound, ErrExists, ErrRange:
		return m.kind
	case ErrNoBucket:
		return fmt.Errorf("%w: %s has no %s; create it or correct the URL", m.kind, service.host, service.bucket)
	case ErrCredentials:
		m.remedy = service.credentials
	case ErrPermission:
		m.remedy = service.permission
	}
	if m.remedy == "" {
		return fmt.Errorf("%w: %s", m.kind, detail)
	}
	return fmt.Errorf("%w: %s; %s", m.kind, detail, m.remedy)
}
