package warehouse

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/catalog/rest"
	"golang.org/x/sync/singleflight"

	"github.com/moldau/moldau/internal/connector"
)

// loginIntervalMin keeps the tables of a sink from flooding a catalog that refuses all logins.
const loginIntervalMin = 2 * time.Second

// restLogin has a client of a catalog, and replaces it if the catalog stops accepting its token.
// iceberg-go keeps a token until it expires, but a catalog may forget its tokens in a restart.
type restLogin struct {
	properties iceberg.Properties
	renewals   singleflight.Group
	mu         struct {
		sync.Mutex
		client    *rest.Catalog
		renewedAt time.Time
		failure   error // of that renewal
	}
}

func logIn(ctx context.Context, properties iceberg.Properties) (_ *restLogin, err error) {
	l := &restLogin{properties: properties}
	l.mu.client, err = l.connect(ctx)
	return l, err
}

func (l *restLogin) connect(ctx context.Context) (*rest.Catalog, error) {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	client, err := catalog.Load(ctx, "moldau", maps.Clone(l.properties))
	if errors.Is(err, rest.ErrUnauthorized) || errors.Is(err, rest.ErrForbidden) {
		return nil, connector.Stopf("set token or credential in --catalog-config", "the catalog denies access: %v", err)
	}
	if err != nil {
		return nil, fmt.Errorf("connect to the catalog: %w", err)
	}
	return client.(*rest.Catalog), nil
}

func (l *restLogin) client() *rest.Catalog {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.client
}

// call makes a request, and once more after a new login if the catalog may have refused the token.
func (l *restLogin) call(ctx context.Context, request func(*rest.Catalog) error) error {
	used := l.client()
	err := request(used)
	if !mayBeRefusedToken(err) {
		return err
	}
	if _, err, _ := l.renewals.Do("", func() (any, error) { return nil, l.renew(ctx, used) }); err != nil {
		return err
	}
	if current := l.client(); current != used {
		return request(current)
	}
	return err
}

// mayBeRefusedToken excludes the responses that have another cause. iceberg-go hides the status of one
// that is not JSON, such as the 401 of a gateway.
func mayBeRefusedToken(err error) bool {
	others := []error{
		rest.ErrBadRequest, rest.ErrServiceUnavailable, rest.ErrServerError, rest.ErrCommitFailed,
		rest.ErrCommitStateUnknown, rest.ErrOAuthError,
	}
	isCause := func(other error) bool { return errors.Is(err, other) }
	return errors.Is(err, rest.ErrRESTError) && !slices.ContainsFunc(others, isCause)
}

// renew replaces the client refused, unless another table has just tried that.
func (l *restLogin) renew(ctx context.Context, refused *rest.Catalog) error {
	l.mu.Lock()
	isDue := l.mu.client == refused && time.Since(l.mu.renewedAt) >= loginIntervalMin
	failure := l.mu.failure
	l.mu.Unlock()
	if !isDue {
		return failure
	}
	client, err := l.connect(ctx)
	l.mu.Lock()
	l.mu.renewedAt = time.Now()
	l.mu.failure = err
	if err == nil {
		l.mu.client = client
	}
	l.mu.Unlock()
	if err != nil {
		return err
	}
	return refused.Close() // its requests continue
}
