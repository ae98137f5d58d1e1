package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// deniedPutAttempts and deniedPutBackoff apply to a Put that the server denies.
	deniedPutAttempts = 5
	deniedPutBackoff  = 50 * time.Millisecond

	// amazonEndpoint stands for the host of the bucket's region.
	amazonEndpoint = "s3.amazonaws.com"
)

// S3 is a Bucket in Amazon S3 or a compatible server.
type S3 struct {
	client      minio.Core
	clock       env.Clock
	transport   *http.Transport
	credentials *awsCredentials
	Location    // the bucket, and in Path the prefix of all keys

	// These apply to every request that creates an object, because a bucket policy may demand them.
	encryption   encrypt.ServerSide // nil if the bucket decides
	storageClass string
}

// OpenS3 is OpenBucket for an s3:// location.
func OpenS3(e env.Env, location Location, options Options) (*S3, error) {
	if err := s3utils.CheckValidBucketName(location.Bucket); err != nil {
		return nil, fmt.Errorf("invalid bucket name %q: %w", location.Bucket, err)
	}
	endpoint, err := parseEndpoint(S3Endpoint(options.Endpoint))
	if err != nil {
		return nil, err
	}
	lookup, err := options.bucketLookup()
	if err != nil {
		return nil, err
	}
	encryption, err := options.encryption()
	if err != nil {
		return nil, err
	}
	if err := options.checkStorageClass(); err != nil {
		return nil, err
	}
	timeout, err := options.timeout()
	if err != nil {
		return nil, err
	}
	transport, err := newTransport(e, os.Getenv("AWS_CA_BUNDLE"), timeout)
	if err != nil {
		return nil, err
	}
	provider := newAWSCredentials(e.Clock, options)
	region := cmp.Or(options.Region, s3utils.GetRegionFromURL(*endpoint),
		os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
	// stallTransport fails a request that makes no progress for the timeout.
	client, err := minio.NewCore(endpoint.Host, &minio.Options{
		Creds:        credentials.New(provider),
		Secure:       endpoint.Scheme == "https",
		Transport:    &stallTransport{next: transport, clock: e.Clock, timeout: timeout},
		BucketLookup: lookup,
		Region:       region,
		MaxRetries:   requestAttempts,
	})
	if err != nil {
		return nil, fmt.Errorf("invalid S3 endpoint %s: %w", endpoint, err)
	}
	chooseAmazonHost(client.Client, endpoint, location.Bucket)
	return &S3{
		client:       *client,
		clock:        e.Clock,
		transport:    transport,
		credentials:  provider,
		Location:     location,
		encryption:   encryption,
		storageClass: options.StorageClass,
	}, nil
}

// chooseAmazonHost keeps minio-go from replacing Amazon's hosts by their dual-stack names, which bypass
// the private DNS of a VPC endpoint (minio/minio-go issue 1972). It has no effect on other servers.
func chooseAmazonHost(client *minio.Client, endpoint *url.URL, bucket string) {
	if endpoint.Hostname() == amazonEndpoint {
		client.SetS3EnableDualstack(strings.EqualFold(os.Getenv("AWS_USE_DUALSTACK_ENDPOINT"), "true"))
		return
	}
	client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	// Only this option sets a host that the library does not know, such as that of a new region. It
	// rejects names with a dot, and directory buckets have a host for each zone.
	if !strings.Contains(bucket, ".") && !s3utils.IsS3ExpressBucket(bucket) {
		client.SetS3TransferAccelerate(endpoint.Host)
	}
}

// S3Endpoint returns the endpoint that applies with a value of Options.Endpoint, which may be empty.
func S3Endpoint(configured string) string {
	return cmp.Or(configured, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), amazonEndpoint)
}

// parseEndpoint parses "[SCHEME://]HOST[:PORT]". The default scheme is https.
func parseEndpoint(endpoint string) (*url.URL, error) {
	if !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	u, err := url.Parse(strings.TrimSuffix(endpoint, "/"))
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	isOnlyHost := isHTTP && u.Host != "" && u.User == nil && u.RequestURI() == "/"
	if !isOnlyHost {
		// The endpoint is not quoted, because it may contain a secret.
		return nil, errors.New("invalid endpoint: use https://HOST:PORT or http://HOST:PORT, " +
			"without a path or credentials")
	}
	return u, nil
}

// Put reads r once to compute Content-MD5, the only checksum that all servers verify, and again to
// send it. Its memory does not depend on size.
func (s *S3) Put(ctx context.Context, key string, r io.ReaderAt, size int64) error {
	return s.put(ctx, key, r, size, minio.PutObjectOptions{})
}

// Create sends If-None-Match.
func (s *S3) Create(ctx context.Context, key string, data []byte) error {
	var options minio.PutObjectOptions
	options.SetMatchETagExcept("*")
	return s.put(ctx, key, bytes.NewReader(data), int64(len(data)), options)
}

func (s *S3) put(ctx context.Context, key string, r io.ReaderAt, size int64, options minio.PutObjectOptions) error {
	if err := checkPut(key, size); err != nil {
		return s.wrap("put", key, err)
	}
	sum, err := computeMD5(ctx, r, size)
	if err != nil {
		return s.wrap("put", key, err)
	}
	checksum := base64.StdEncoding.EncodeToString(sum)
	for attempt := 1; ; attempt++ {
		// MinIO may deny a write while a concurrent delete removes the last object of its folder.
		err := s.upload(ctx, key, r, size, checksum, options)
		mayRetry := errors.Is(err, ErrPermission) && attempt < deniedPutAttempts
		if !mayRetry || env.Sleep(ctx, s.clock, deniedPutBackoff) != nil {
			return s.wrap("put", key, err)
		}
	}
}

func (s *S3) upload(
	ctx context.Context, key string, r io.ReaderAt, size int64, checksum string, options minio.PutObjectOptions,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	body := io.NewSectionReader(cancelingReader{ctx, cancel, r}, 0, size)
	options.DisableContentSha256 = true // the signature covers Content-MD5
	options.ServerSideEncryption = s.encryption
	options.StorageClass = s.storageClass
	_, err := s.client.PutObject(ctx, s.Bucket, s.Path+key, body, size, checksum, "" /* SHA-256 */, options)
	// The classify methods convert to this package's errors, and name the IAM action in the remedy.
	return s.classifyWrite(ctx, "s3:PutObject", err)
}

func (s *S3) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	if err := checkGet(key, offset, length); err != nil {
		return nil, s.wrap("get", key, err)
	}
	if length == 0 { // HTTP has no empty ranges
		size, err := s.Stat(ctx, key)
		if err != nil {
			return nil, err
		}
		if err := checkRange(offset, 0, size); err != nil {
			return nil, s.wrap("get", key, err)
		}
		return http.NoBody, nil
	}
	r, _, err := s.getRange(ctx, key, offset, length)
	if err != nil {
		return nil, s.wrap("get", key, err)
	}
	return r, nil
}

// Stat reads the first byte. The response to HEAD has no error code, so it would not tell a missing
// object from a missing bucket, or wrong credentials from a missing permission.
func (s *S3) Stat(ctx context.Context, key string) (int64, error) {
	if err := checkKey(key); err != nil {
		return 0, s.wrap("stat", key, err)
	}
	r, size, err := s.getRange(ctx, key, 0 /* offset */, 1 /* length */)
	if errors.Is(err, ErrRange) { // the object is empty
		return 0, nil
	} else if err != nil {
		return 0, s.wrap("stat", key, err)
	}
	defer r.Close() // it was only read
	if _, err := r.Read(make([]byte, 1)); err != nil {
		return 0, err
	}
	return size, nil
}

// getRange requests a range that is not empty, and also returns the size of the whole object.
func (s *S3) getRange(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
	var options minio.GetObjectOptions
	options.Set("Range", formatRange(offset, length))
	body, info, header, err := s.client.GetObject(ctx, s.Bucket, s.Path+key, options)
	if err != nil {
		return nil, 0, s.classify(ctx, "s3:GetObject", err)
	}
	response := rangeResponse{body, info.Size, header.Get("Content-Range")}
	return response.open(offset, length, func(err error) error {
		return s.wrap("get", key, s.classify(ctx, "s3:GetObject", err))
	})
}

func (s *S3) Delete(ctx context.Context, key string) error {
	if err := checkKey(key); err != nil {
		return s.wrap("delete", key, err)
	}
	err := s.client.RemoveObject(ctx, s.Bucket, s.Path+key, minio.RemoveObjectOptions{})
	err = s.classify(ctx, "s3:DeleteObject", err)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return s.wrap("delete", key, err)
}

// Copy copies an object within the server, without transferring its content.
func (s *S3) Copy(ctx context.Context, from, to string) error {
	if err := errors.Join(checkKey(from), checkKey(to)); err != nil {
		return s.wrap("copy", from, err)
	}
	// A copy inherits neither the encryption nor the storage class.
	source := minio.CopySrcOptions{Bucket: s.Bucket, Object: s.Path + from}
	target := minio.CopyDestOptions{Bucket: s.Bucket, Object: s.Path + to, Encryption: s.encryption}
	if s.storageClass != "" {
		target.ReplaceMetadata = true
		target.UserMetadata = map[string]string{storageClassHeader: s.storageClass}
	}
	_, err := s.client.Client.CopyObject(ctx, target, source)
	return s.wrap("copy", from, s.classifyWrite(ctx, "s3:GetObject and s3:PutObject", err))
}

func (s *S3) List(ctx context.Context, prefix string) iter.Seq2[Object, error] {
	return listObjects(ctx, s.list, prefix)
}

func (s *S3) Folders(ctx context.Context) ([]string, error) { return listFolders(ctx, s.list) }

func (s *S3) list(ctx context.Context, prefix string, recursive bool, visit func(Object) bool) error {
	err := checkPrefix(prefix)
	if err != nil {
		return s.wrap("list", prefix, err)
	}
	options := minio.ListObjectsOptions{Prefix: s.Path + prefix, Recursive: recursive, FetchOwner: new(false)}
	for info := range s.client.ListObjectsIter(ctx, s.Bucket, options) {
		err = info.Err
		if err != nil {
			break
		}
		if !visit(Object{Key: strings.TrimPrefix(info.Key, s.Path), Size: info.Size, Modified: info.LastModified}) {
			return nil
		}
	}
	// The client ends a listing without an error if ctx is done between two pages.
	return s.wrap("list", prefix, s.classify(ctx, "s3:ListBucket", cmp.Or(err, ctx.Err())))
}

func (s *S3) Close() { s.transport.CloseIdleConnections() }
