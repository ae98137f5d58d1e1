package objectstore

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/smithy-go/logging"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/moldau/moldau/internal/kit/env"
)

// These apply to each of the SDK's three attempts to reach a credential service.
const (
	awsTimeout = defaultTimeout / requestAttempts
	awsBackoff = 200 * time.Millisecond
)

// awsCredentials gives minio-go the credentials that Amazon's SDK finds.
type awsCredentials struct {
	given  Credentials
	region string
	cache  *credentialCache[aws.Credentials]
}

func newAWSCredentials(clock env.Clock, options Options) *awsCredentials {
	c := &awsCredentials{given: options.Credentials, region: options.Region}
	c.cache = newCredentialCache(clock, c.fetch)
	return c
}

// source describes the origin of the current credentials, for error messages.
func (c *awsCredentials) source() string {
	current := c.cache.current.Load()
	if current == nil || current.value.Source == awsconfig.CredentialsSourceName {
		return "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
	}
	return current.value.Source
}

// IsExpired leaves the decision to the cache.
func (c *awsCredentials) IsExpired() bool { return true }

func (c *awsCredentials) Retrieve() (credentials.Value, error) { return c.RetrieveWithCredContext(nil) }

func (c *awsCredentials) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	found, err := c.cache.get(context.Background())
	return credentials.Value{
		AccessKeyID:     found.AccessKeyID,
		SecretAccessKey: found.SecretAccessKey,
		SessionToken:    found.SessionToken,
		SignerType:      credentials.SignatureV4,
	}, err
}

// fetch loads the configuration each time, because the SDK never reads its files again.
func (c *awsCredentials) fetch(ctx context.Context) (found aws.Credentials, expiry time.Time, err error) {
	if c.given.AccessKey != "" {
		return aws.Credentials{
			AccessKeyID:     c.given.AccessKey,
			SecretAccessKey: c.given.SecretKey,
			SessionToken:    c.given.SessionToken,
			Source:          givenSource,
		}, expiry, nil
	}
	const remedy = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, correct the AWS profile, or attach an IAM role"
	config, err := c.loadConfig(ctx)
	if err != nil {
		return found, expiry, newCredentialError(err, false /* isOutage */, remedy)
	}
	found, err = config.Credentials.Retrieve(ctx)
	if err != nil {
		// The instance metadata is the last resort. If it has never answered, this is probably not EC2.
		hasNoSource := usesInstanceRole(config) && c.cache.current.Load() == nil
		isOutage := isAWSOutage(err) && !hasNoSource
		if strings.Contains(err.Error(), "process output") { // the SDK quotes it, with its secrets
			err = errors.New("the output of credential_process is invalid")
		}
		return found, expiry, newCredentialError(err, isOutage, remedy)
	}
	if found.CanExpire {
		expiry = found.Expires
	}
	return found, expiry, nil
}

func (c *awsCredentials) loadConfig(ctx context.Context) (aws.Config, error) {
	hasKey := os.Getenv("AWS_ACCESS_KEY_ID")+os.Getenv("AWS_ACCESS_KEY") != ""
	hasSecret := os.Getenv("AWS_SECRET_ACCESS_KEY")+os.Getenv("AWS_SECRET_KEY") != ""
	if hasKey != hasSecret { // the SDK would continue with another identity
		return aws.Config{}, errors.New("the environment has only one of the access key and the secret key")
	}
	// The SDK applies AWS_CA_BUNDLE only to its own kind of client.
	client := awshttp.NewBuildableClient().WithTimeout(awsTimeout).WithTransportOptions(func(t *http.Transport) {
		t.Proxy = selectProxy
		t.DisableKeepAlives = true
	})
	return awsconfig.LoadDefaultConfig(ctx,
		awsconfig.WithRegion(c.region),
		awsconfig.WithDefaultRegion("us-east-1"), // STS needs one
		awsconfig.WithHTTPClient(client),
		awsconfig.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = client }),
		awsconfig.WithRetryer(func() aws.Retryer {
			return retry.AddWithMaxBackoffDelay(retry.NewStandard(), awsBackoff)
		}),
		awsconfig.WithLogger(logging.Nop{}))
}

func usesInstanceRole(config aws.Config) bool {
	provider, ok := config.Credentials.(aws.CredentialProviderSource)
	return ok && slices.Contains(provider.ProviderSources(), aws.CredentialSourceIMDS)
}

func isAWSOutage(err error) bool {
	var response interface{ HTTPStatusCode() int }
	if errors.As(err, &response) && isTemporaryStatus(response.HTTPStatusCode()) {
		return true
	}
	isThrottled := retry.IsErrorThrottles(retry.DefaultThrottles).IsErrorThrottle(err).Bool()
	return isThrottled || errors.As(err, new(*url.Error)) || errors.Is(err, context.DeadlineExceeded)
}
