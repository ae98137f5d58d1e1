package objectstore

import (
	"context"
	"errors"
	"net/url"
	"time"

	"cloud.google.com/go/compute/metadata"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"
)

// googleScope is the scope that workload identity federation demands. Roles limit the access.
const googleScope = "https://www.googleapis.com/auth/cloud-platform"

// googleLogin gets access tokens for the Application Default Credentials.
type googleLogin struct{ transport *loginTransport }

// fetch looks for the credentials each time, so that a replaced file takes effect.
func (l googleLogin) fetch(ctx context.Context) (string, time.Time, error) {
	const remedy = "attach a service account, set GOOGLE_APPLICATION_CREDENTIALS, " +
		"or run `gcloud auth application-default login`"
	l.transport.isDown.Store(false)
	ctx = context.WithValue(ctx, oauth2.HTTPClient, l.transport.client())
	found, err := google.FindDefaultCredentials(ctx, googleScope)
	if err != nil {
		return "", time.Time{}, newCredentialError(err, false /* isOutage */, remedy)
	}
	token, err := found.TokenSource.Token()
	if err != nil {
		isOutage := l.transport.isDown.Load() || isMetadataOutage(err)
		return "", time.Time{}, newCredentialError(err, isOutage, remedy)
	}
	return token.AccessToken, token.Expiry, nil
}

// isMetadataOutage judges an error of the metadata server, for which the library has its own client.
func isMetadataOutage(err error) bool {
	if response, ok := errors.AsType[*metadata.Error](err); ok {
		return isTemporaryStatus(response.Code)
	}
	return errors.As(err, new(*url.Error))
}
