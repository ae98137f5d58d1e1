package warehouse

import (
	"cmp"
	"context"
	"net/url"
	"strings"
	"sync"

	icebergio "github.com/apache/iceberg-go/io"
	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// An Option changes how a warehouse stores its files.
type Option func(*objectstore.Options)

// WithEncryption sets the server-side encryption of S3, in place of any that a catalog asks for. It has
// the values of objectstore.Options, and no effect if both are empty.
func WithEncryption(encryption, kmsKey string) Option {
	return func(o *objectstore.Options) {
		if encryption != "" || kmsKey != "" {
			o.Encryption, o.KMSKey = encryption, kmsKey
		}
	}
}

func applyOptions(base objectstore.Options, options []Option) objectstore.Options {
	for _, option := range options {
		option(&base)
	}
	return base
}

// optionsKey is the context key under which a catalog's []Option passes through iceberg-go.
type optionsKey struct{}

// registerBuckets makes iceberg-go open buckets with package objectstore. Its global registry is the
// only way to get the settings and credentials that a catalog sends with a table.
var registerBuckets = sync.OnceFunc(func() {
	type bucket struct {
		root       string
		options    objectstore.Options
		keepsFiles bool
	}
	const clientsMax = 64
	closeIdle := func(_ bucket, files *fileIO) { files.store.Close() }
	clients, _ := lru.NewWithEvict(clientsMax, closeIdle) // the size is valid
	open := func(ctx context.Context, u *url.URL, properties map[string]string) (icebergio.IO, error) {
		settings, err := bucketOptions(u, properties)
		if err != nil {
			return nil, err
		}
		options, _ := ctx.Value(optionsKey{}).([]Option)
		root := url.URL{Scheme: u.Scheme, User: u.User, Host: u.Host} // Azure's container is the user
		b := bucket{
			root:       root.String(),
			options:    applyOptions(settings, options),
			keepsFiles: strings.EqualFold(properties["s3.delete-enabled"], "false"),
		}
		if files, ok := clients.Get(b); ok {
			return files, nil
		}
		files, err := openFiles(b.root, b.options)
		if err == nil {
			files.keepsFiles = b.keepsFiles
			clients.Add(b, files)
		}
		return files, err
	}
	for _, scheme := range []string{"s3", "s3a", "gs", "abfs", "abfss"} {
		icebergio.Register(scheme, open)
	}
})

// bucketOptions translates the properties of Iceberg that concern the bucket of a file.
func bucketOptions(file *url.URL, properties map[string]string) (o objectstore.Options, err error) {
	encryption, kmsKey, err := parseEncryption(properties)
	if err != nil {
		return o, err
	}
	switch file.Scheme {
	case "gs":
		o.Endpoint = properties[icebergio.GCSServiceHost]
		o.Credentials.Token = properties[icebergio.GCSOAuthToken]
	case "abfs", "abfss":
		account, _, _ := strings.Cut(file.Host, ".")
		// Catalogs name an account in either way.
		lookUp := func(prefix string) string { return cmp.Or(properties[prefix+file.Host], properties[prefix+account]) }
		o.Endpoint = lookUp(icebergio.ADLSConnectionStringPrefix) // in Iceberg's Java library, it is a URL
		o.Credentials.Token = cmp.Or(lookUp(icebergio.ADLSSasTokenPrefix), properties["adls.sas-token"])
		o.Credentials.SecretKey = properties[icebergio.ADLSSharedKeyAccountKey]
	default:
		o = s3Options(properties)
		o.Encryption, o.KMSKey = encryption, kmsKey
		return o, nil
	}
	if o.Credentials == (objectstore.Credentials{}) {
		o.Endpoint = "" // the token of the machine goes only to its cloud
	}
	return o, nil
}

// checkNoEndpoint refuses the properties with which whoever may alter a table could receive the sink's
// rows and tokens, because iceberg-go prefers them to its configuration. A table may repeat s3Endpoint,
// which is the configured one.
func checkNoEndpoint(ofTable map[string]string, s3Endpoint string) error {
	resolve := func(endpoint string) string { return strings.TrimSuffix(objectstore.S3Endpoint(endpoint), "/") }
	for name, value := range ofTable {
		if name == icebergio.S3EndpointURL && resolve(value) != resolve(s3Endpoint) {
			return connector.Stopf("remove the property, or, if you trust that address, set it in --catalog-config",
				"the table has the property %s=%s, which is not the sink's endpoint", name, value)
		}
		if name == icebergio.GCSServiceHost || strings.HasPrefix(name, icebergio.ADLSConnectionStringPrefix) {
			return connector.Stopf("move it to --catalog-config", "the table has the property %s", name)
		}
	}
	return nil
}

func s3Options(properties map[string]string) objectstore.Options {
	return objectstore.Options{
		Endpoint: properties[icebergio.S3EndpointURL],
		Region:   cmp.Or(properties[icebergio.S3Region], properties[icebergio.S3ClientRegion]),
		Credentials: objectstore.Credentials{
			AccessKey:    properties[icebergio.S3AccessKeyID],
			SecretKey:    properties[icebergio.S3SecretAccessKey],
			SessionToken: properties[icebergio.S3SessionToken],
		},
	}
}

// parseEncryption returns the server-side encryption for S3. It fails if the properties ask for a kind
// that the sink would not apply. Its errors quote no key, which may be the secret itself.
func parseEncryption(properties map[string]string) (encryption, kmsKey string, err error) {
	for _, name := range []string{"encryption.key-id", "gcs.encryption-key", "gcs.kms-key-name"} {
		if properties[name] != "" {
			return "", "", connector.Stopf("remove the property, and give the bucket a default key",
				"the encryption that %s asks for is not supported", name)
		}
	}
	kind := strings.ToLower(cmp.Or(properties["s3.sse.type"], "none"))
	kmsKey = properties["s3.sse.key"]
	switch {
	case kind == "kms":
		return "aws:kms", kmsKey, nil
	case kind == "dsse-kms":
		return "aws:kms:dsse", kmsKey, nil
	case kind != "s3" && kind != "none":
		return "", "", connector.Stopf("use s3, kms or dsse-kms",
			"the encryption s3.sse.type=%s is not supported", kind)
	case kmsKey != "":
		return "", "", connector.Stopf("set s3.sse.type=kms", "s3.sse.key has no effect with s3.sse.type=%s", kind)
	case kind == "s3":
		return "AES256", "", nil
	}
	return "", "", nil
}
