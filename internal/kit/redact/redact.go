// Package redact removes the secrets from URLs and from free text before they are shown or logged.
//
// URL works on the text and not on a parsed URL, because a password with an unescaped character
// makes a URL malformed or moves into its path, and such a URL is the most likely to be reported.
package redact

import (
	"cmp"
	"errors"
	"net/url"
	"regexp"
	"strings"
)

// Hidden replaces a secret in output.
const Hidden = "(hidden)"

var (
	scheme = regexp.MustCompile(`^\s*[A-Za-z][A-Za-z0-9+.-]*://`)
	// azureContainer matches the name of a container, which stands in the place of a user.
	azureContainer = regexp.MustCompile(`^\s*abfss?://[a-z0-9-]{3,63}@`)
	// nextURL matches the comma that ends an element of a list, and the scheme of the next one.
	nextURL = regexp.MustCompile(`,\s*[A-Za-z][A-Za-z0-9+.-]*://`)
	// laterUserInfo matches user:password@ in a later element of a list that has no scheme.
	laterUserInfo = regexp.MustCompile(`,[^/,]*:.*@`)
	// secretParameter matches a query or fragment parameter whose name suggests a secret.
	secretParameter = regexp.MustCompile(
		`(?i)([?&;#][^?&;#=]*(?:secret|pass|pwd|token|key|sig|auth|cred|code|assertion|jwt)[^?&;#=]*=)[^&]*`)
)

// URL returns a URL, or a comma-separated list of URLs, with Hidden in the place of the user
// information and of the values of secret parameters. The scheme may be missing.
func URL(text string) string {
	if next := nextURL.FindStringIndex(text); next != nil {
		return URL(text[:next[0]]) + "," + URL(text[next[0]+1:])
	}
	prefix := cmp.Or(azureContainer.FindString(text), scheme.FindString(text))
	rest := secretParameter.ReplaceAllString(text[len(prefix):], "${1}"+Hidden)
	isFile := prefix == "" && strings.HasPrefix(rest, "file:") // as in file:/a@b, which is only a path
	if isFile || !hasUserInfo(text[len(prefix):]) {
		return prefix + rest
	}
	at := strings.LastIndexByte(rest, '@')
	if at < 0 { // the @ was in what looked like a parameter
		return prefix + Hidden
	}
	return prefix + Hidden + rest[at:]
}

// hasUserInfo reports whether a URL without its scheme may contain a user name or a password.
func hasUserInfo(rest string) bool {
	if !strings.Contains(rest, "@") {
		return false
	}
	authority, _, _ := strings.Cut(rest, "/")
	return strings.ContainsAny(authority, "@:") || laterUserInfo.MatchString(rest)
}

// WithoutURL returns the cause of an error of net/url or of an HTTP client, which would quote the
// URL. It returns other errors unchanged.
func WithoutURL(err error) error {
	failure, ok := errors.AsType[*url.Error](err)
	switch {
	case !ok:
		return err
	case failure.Op == "parse": // the cause quotes a part of the URL
		return errors.New("the URL is malformed")
	}
	return failure.Err
}
