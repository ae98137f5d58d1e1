package objectstore

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/redact"
)

// Open returns the store at a URL that ParseURL accepts. It does not contact the store; see Check. A
// directory is created by the first Put. A bucket must exist, and its credentials come from the
// standard environment variables, files and services of its cloud.
func Open(e env.Env, rawURL string, options Options) (Store, error) {
	location, err := ParseURL(rawURL)
	if err != nil {
		return nil, err
	}
	if location.Bucket == "" {
		return &fileStore{env: e, root: location.Path}, nil
	}
	return OpenBucket(e, location, options)
}

// OpenBucket is Open for a location that has a bucket.
func OpenBucket(e env.Env, location Location, options Options) (b Bucket, err error) {
	if location.Scheme == schemeS3 {
		b, err = OpenS3(e, location, options)
	} else {
		b, err = openCloudBucket(e, location, options)
	}
	if err != nil {
		return nil, err
	}
	if options.Patience > 0 {
		b = WithPatience(b, e.Clock, options.Patience)
	}
	return b, nil
}

const (
	schemeS3     = "s3"
	schemeGoogle = "gs"
	schemeAzure  = "abfss"
)

// azureAuthority admits only the domains of Azure, because the host gets an access token.
var azureAuthority = regexp.MustCompile(
	`^[a-z0-9-]{3,63}@[a-z0-9]+\.dfs\.core\.(windows\.net|usgovcloudapi\.net|chinacloudapi\.cn)$`)

// Location is a parsed store URL.
type Location struct {
	// Scheme is "s3", "gs" or "abfss", or empty for a directory.
	Scheme string
	// Bucket is empty for a directory. For Azure, it is the container.
	Bucket string
	// Host is that of an Azure storage account, such as "acme.dfs.core.windows.net".
	Host string
	// Path is the directory, or the prefix of the keys, which is empty or ends with a slash.
	Path string
}

// ParseURL parses one of config.StoreURLForms. The prefix is optional.
func ParseURL(rawURL string) (Location, error) {
	const forms = "use " + config.StoreURLForms
	u, err := url.Parse(rawURL)
	isAzure := err == nil && u.Scheme == schemeAzure && azureAuthority.MatchString(u.User.String()+"@"+u.Host)
	if err != nil || (u.User != nil && !isAzure) || u.RawQuery+u.Fragment != "" {
		// The URL is not quoted, because it may contain a secret.
		return Location{}, errors.New("invalid object store URL: " + forms + ", without credentials or parameters")
	}
	var location Location
	prefix := strings.Trim(u.Path, "/")
	isLocalFile := u.Scheme == "file" && (u.Host == "" || u.Host == "localhost")
	switch {
	case isLocalFile && prefix != "":
		return Location{Path: filepath.Clean(config.PathOfFileURL(u.Path))}, nil
	case isAzure:
		location = Location{Scheme: u.Scheme, Bucket: u.User.Username(), Host: u.Host}
	case (u.Scheme == schemeS3 || u.Scheme == schemeGoogle) && u.Port() == "":
		location = Location{Scheme: u.Scheme, Bucket: u.Host}
	}
	if prefix != "" {
		location.Path = prefix + "/"
	}
	if location.Bucket == "" || checkPrefix(location.Path) != nil {
		return Location{}, fmt.Errorf("invalid object store URL %q: %s", redact.URL(rawURL), forms)
	}
	return location, nil
}

// wrap adds the operation and the URL of an object in a bucket to err, which may be nil.
func (l Location) wrap(operation, key string, err error) error {
	if err == nil {
		return nil
	}
	authority := l.Bucket
	if l.Host != "" {
		authority += "@" + l.Host
	}
	return fmt.Errorf("%s %s://%s/%s%s: %w", operation, l.Scheme, authority, l.Path, key, err)
}

// maxElementBytes is the longest file name, which also limits the keys of MinIO.
const maxElementBytes = 255

// checkKey rejects a key that some stores cannot hold, or that would leave the store's root.
func checkKey(key string) error {
	valid := key != "." && fs.ValidPath(key) && !strings.Contains(key, `\`)
	for element := range strings.SplitSeq(key, "/") {
		valid = valid && len(element) <= maxElementBytes
	}
	if !valid {
		return fmt.Errorf("invalid key %q", key)
	}
	return nil
}

func checkPrefix(prefix string) error {
	folder, endsWithSlash := strings.CutSuffix(prefix, "/")
	if prefix != "" && (!endsWithSlash || checkKey(folder) != nil) {
		return fmt.Errorf("invalid prefix %q", prefix)
	}
	return nil
}

func checkPut(key string, size int64) error {
	if size < 0 || size > MaxObjectBytes {
		return fmt.Errorf("invalid size of %d bytes: the limit is %d", size, int64(MaxObjectBytes))
	}
	return checkKey(key)
}

func checkGet(key string, offset, length int64) error {
	if offset < 0 || length < 0 || offset+length < 0 { // the sum may overflow
		return fmt.Errorf("invalid range of %d bytes at %d", length, offset)
	}
	return checkKey(key)
}

// checkRange returns ErrRange if an object of size bytes does not contain a range.
func checkRange(offset, length, size int64) error {
	if offset+length > size {
		return fmt.Errorf("%w: it has %d bytes, and the read ends at byte %d", ErrRange, size, offset+length)
	}
	return nil
}

var bucketScheme = regexp.MustCompile(`^(s3a?|gs|abfss?):`)

// BucketScheme returns the scheme with its colon, or "" unless a location is meant for a bucket. A typo
// can make such a location a valid path.
func BucketScheme(location string) string { return bucketScheme.FindString(location) }
