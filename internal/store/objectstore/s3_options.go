package objectstore

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
)

// Options select the service for an s3:// URL, and how objects are written to it. The other
// clouds take Timeout, Patience and Credentials, and Endpoint only with Credentials.
type Options struct {
	// Endpoint is the URL of an S3 server, such as "https://s3.example.com:9000". The default is
	// $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL or Amazon S3.
	Endpoint string
	// Region is the region of the bucket. The default is the one in the name of Endpoint, $AWS_REGION
	// or $AWS_DEFAULT_REGION. Without any, the store asks the server.
	Region string
	// AddressingStyle puts the bucket in the "path" or in the host name ("virtual"). The default,
	// "auto", uses the host name for the services of Amazon, Google and Alibaba.
	AddressingStyle string
	// Timeout ends a request during which the server neither accepts nor sends a byte. Writes get
	// more time after earlier ones have timed out. The default is 20 seconds.
	Timeout time.Duration
	// Patience is how long a request to a bucket is repeated while the server is unavailable; see
	// WithPatience. Without it, a request gets three attempts in about a second.
	Patience time.Duration
	// Credentials replace those of the environment, unless they are empty.
	Credentials Credentials

	// Encryption is the server-side encryption of new objects: "AES256", "aws:kms" or "aws:kms:dsse".
	// The default is "aws:kms" if KMSKey is set, and otherwise that of the bucket.
	Encryption string
	// KMSKey is the ID, ARN or alias of a key. The default is the service's own key.
	KMSKey string
	// StorageClass is the class of new objects, such as "STANDARD_IA". It must allow immediate reads.
	StorageClass string
}

// Credentials are those that a caller supplies, such as the ones that an Iceberg catalog vends.
type Credentials struct {
	// These are the keys of an S3 user. Only temporary ones have a session token. For Azure, SecretKey
	// is the key of the account.
	AccessKey, SecretKey, SessionToken string
	// Token is an OAuth access token for Google, or a SAS token for Azure.
	Token string
}

// givenSource names Options.Credentials in error messages.
const givenSource = "the configuration"

func (o Options) timeout() (time.Duration, error) {
	if o.Timeout < 0 {
		return 0, fmt.Errorf("invalid timeout %v: it must be positive", o.Timeout)
	}
	return cmp.Or(o.Timeout, defaultTimeout), nil
}

const storageClassHeader = "X-Amz-Storage-Class"

func (o Options) bucketLookup() (minio.BucketLookupType, error) {
	switch strings.ToLower(o.AddressingStyle) {
	case "", "auto":
		return minio.BucketLookupAuto, nil
	case "path":
		return minio.BucketLookupPath, nil
	case "virtual":
		return minio.BucketLookupDNS, nil
	}
	return 0, fmt.Errorf("invalid addressing style %q: use auto, path or virtual", o.AddressingStyle)
}

// encryption returns nil if the bucket decides.
func (o Options) encryption() (encrypt.ServerSide, error) {
	mode := strings.ToLower(o.Encryption)
	if mode == "" && o.KMSKey != "" {
		mode = "aws:kms"
	}
	switch mode {
	case "":
		return nil, nil
	case "aes256":
		if o.KMSKey != "" {
			return nil, errors.New("a KMS key needs the encryption aws:kms or aws:kms:dsse, not AES256")
		}
		return encrypt.NewSSE(), nil
	case "aws:kms", "aws:kms:dsse":
		return kmsEncryption{mode: mode, key: o.KMSKey}, nil
	}
	return nil, fmt.Errorf("invalid server-side encryption %q: use AES256, aws:kms or aws:kms:dsse", o.Encryption)
}

// kmsEncryption is like encrypt.NewSSEKMS, which cannot ask for two layers of encryption.
type kmsEncryption struct {
	mode string
	key  string
}

func (kmsEncryption) Type() encrypt.Type { return encrypt.KMS }

func (e kmsEncryption) Marshal(header http.Header) {
	header.Set(encrypt.SseGenericHeader, e.mode)
	if e.key != "" {
		header.Set(encrypt.SseKmsKeyID, e.key)
	}
}

// checkStorageClass accepts unknown classes, because each service has its own.
func (o Options) checkStorageClass() error {
	switch strings.ToUpper(o.StorageClass) {
	case "GLACIER", "DEEP_ARCHIVE":
		return fmt.Errorf("objects of the storage class %s cannot be read until they are restored: "+
			"use GLACIER_IR or STANDARD_IA", o.StorageClass)
	}
	return nil
}
