package objectstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	azureConnectionVariable = "AZURE_STORAGE_CONNECTION_STRING"
	azureScope              = "https://storage.azure.com/.default"
)

// newAzureService takes the first of these credentials: the given ones, the connection string, and
// those of DefaultAzureCredential.
func newAzureService(
	clock env.Clock, client *http.Client, login *loginTransport, location Location, options Options,
) (_ *azureService, err error) {
	account, domain, _ := strings.Cut(location.Host, ".dfs.")
	endpoint := cmp.Or(strings.TrimSuffix(options.Endpoint, "/"), "https://"+account+".blob."+domain)
	address := endpoint + "/" + location.Bucket
	settings := &container.ClientOptions{ClientOptions: azureClientOptions(client)}
	given := options.Credentials
	connection := strings.TrimSpace(os.Getenv(azureConnectionVariable))
	s := &azureService{clock: clock, timeout: cmp.Or(options.Timeout, defaultTimeout), source: givenSource}
	switch {
	case given.Token != "":
		s.client, err = container.NewClientWithNoCredential(address+"?"+strings.TrimPrefix(given.Token, "?"), settings)
	case given.SecretKey != "":
		connection = fmt.Sprintf("BlobEndpoint=%s;AccountName=%s;AccountKey=%s", endpoint, account, given.SecretKey)
		s.client, err = container.NewClientFromConnectionString(connection, location.Bucket, settings)
	case connection != "":
		s.source = azureConnectionVariable
		s.client, err = container.NewClientFromConnectionString(connection, location.Bucket, settings)
		if err == nil && !namesAccount(connection, account) { // the library would use the other account
			err = fmt.Errorf("it is not for the account %q of the URL; correct one of them", account)
		}
	default:
		s.source = "DefaultAzureCredential"
		tokens := newCredentialCache(clock, (&azureLogin{transport: login}).fetch)
		settings.PerCallPolicies = []policy.Policy{bearerPolicy{tokens}}
		s.client, err = container.NewClientWithNoCredential(address, settings)
	}
	if err != nil {
		return nil, fmt.Errorf("%w in %s: %v", ErrCredentials, s.source, err)
	}
	u, err := url.Parse(s.client.URL())
	if err != nil || u.Host == "" { // the error would quote a SAS token
		return nil, fmt.Errorf("%w in %s: use https://HOST", ErrEndpoint, s.source)
	}
	s.host = u.Host
	return s, nil
}

// azureClientOptions leaves the retries to cloudBucket.
func azureClientOptions(client *http.Client) azcore.ClientOptions {
	return azcore.ClientOptions{Transport: client, Retry: policy.RetryOptions{MaxRetries: -1}}
}

// namesAccount reports whether a connection string has the account as its name or in its endpoint.
func namesAccount(connection, account string) bool {
	pattern := `(AccountName=|BlobEndpoint=[^;]*/)` + regexp.QuoteMeta(account) + `([./;]|$)`
	return regexp.MustCompile(pattern).MatchString(connection)
}

// bearerPolicy adds an access token to each request.
type bearerPolicy struct{ tokens *credentialCache[string] }

func (p bearerPolicy) Do(request *policy.Request) (*http.Response, error) {
	token, err := p.tokens.get(request.Raw().Context())
	if err != nil {
		return nil, err
	}
	request.Raw().Header.Set("Authorization", "Bearer "+token)
	return request.Next()
}

// azureLogin gets access tokens from Microsoft Entra ID. Its cache serializes the calls.
type azureLogin struct {
	transport *loginTransport
	chain     *azidentity.DefaultAzureCredential // nil until one of its sources has succeeded
}

func (l *azureLogin) fetch(ctx context.Context) (_ string, expiry time.Time, err error) {
	const remedy = "attach a managed or workload identity, run `az login`, or set " + azureConnectionVariable
	l.transport.isDown.Store(false)
	chain := l.chain
	if chain == nil {
		var options azidentity.DefaultAzureCredentialOptions // it retries while a managed identity is being updated
		options.Transport = l.transport.client()
		if chain, err = azidentity.NewDefaultAzureCredential(&options); err != nil {
			return "", expiry, newCredentialError(err, false /* isOutage */, remedy)
		}
	}
	token, err := chain.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{azureScope}})
	if err != nil {
		// Outside Azure, the probe for a managed identity also fails, but with another type of error.
		hasSource := l.chain != nil || errors.As(err, new(*azidentity.AuthenticationFailedError))
		return "", expiry, newCredentialError(err, hasSource && l.transport.isDown.Load(), remedy)
	}
	l.chain = chain
	return token.Token, token.ExpiresOn, nil
}
