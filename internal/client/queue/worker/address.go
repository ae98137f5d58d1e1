package worker

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/moldau/moldau/internal/client/recordjson"
)

// urlBytesMax is below the limits of usual servers, whose 414 would stop the worker.
const urlBytesMax = 4 << 10

// Address is a URL whose path and query may have parts from a record. Its errors do not repeat the URL, which
// may be a secret.
type Address struct {
	template *recordjson.Template
	host     string
	hasLogin bool
	fixed    *url.URL // nil if there are such parts
}

// completeHost matches a beginning after which nothing can change the host.
var completeHost = regexp.MustCompile(`^[^/?#]+//[^/?#]+[/?]`)

// foreignPlaceholder matches what other tools replace. All records would go to that one URL.
var foreignPlaceholder = regexp.MustCompile(`\{|\(\.`)

// ParseAddress reads a URL such as https://host/orders/\(.key.id).
func ParseAddress(text string) (*Address, error) {
	template, err := recordjson.ParseTemplate(text)
	if err != nil {
		return nil, err
	}
	sample := strings.Join(template.Literals, "x")
	beforeQuery, _, _ := strings.Cut(sample, "?")
	u, err := url.Parse(sample)
	switch {
	case err != nil || u.Hostname() == "" || (u.Scheme != "http" && u.Scheme != "https"):
		return nil, errors.New("expected a URL such as https://host/path")
	case foreignPlaceholder.MatchString(beforeQuery):
		return nil, errors.New(`write a part from the record as \(.key.id), and a brace itself as %7B`)
	case template.IsEmpty():
		return &Address{template: template, host: u.Host, hasLogin: u.User != nil, fixed: u}, nil
	case !completeHost.MatchString(template.Literals[0]) || u.Fragment != "":
		return nil, errors.New("an expression can be only in the path or the query of the URL")
	}
	return &Address{template: template, host: u.Host, hasLogin: u.User != nil}, nil
}

// Host returns the host, with its port if it has one.
func (a *Address) Host() string { return a.host }

// HasLogin reports whether the URL has a user's name or password.
func (a *Address) HasLogin() bool { return a.hasLogin }

// Expressions returns those in the URL.
func (a *Address) Expressions() []string { return a.template.Sources }

// resolve fails for a value that could lead to another resource. It refuses a slash in the path, because many
// servers decode %2F before they route a request.
func (a *Address) resolve(ctx context.Context, r recordjson.Record) (*url.URL, error) {
	if a.fixed != nil {
		return a.fixed, nil
	}
	values, err := a.template.Evaluate(ctx, r)
	if err != nil {
		return nil, fmt.Errorf("an expression of the URL has failed: %w", err)
	}
	text := a.template.Literals[0]
	for i, value := range values {
		if problem := checkURLPart(string(value), !strings.Contains(text, "?")); problem != "" {
			return nil, fmt.Errorf(`\(%s) in the URL %s`, recordjson.WithoutStrings(a.template.Sources[i]), problem)
		}
		text += strings.ReplaceAll(url.QueryEscape(string(value)), "+", "%20") + a.template.Literals[i+1]
	}
	u, err := url.Parse(text)
	if err != nil || len(text) > urlBytesMax {
		return nil, fmt.Errorf("the URL for this record is invalid, or longer than %d bytes", urlBytesMax)
	}
	return u, nil
}

func checkURLPart(value string, isInPath bool) (problem string) {
	beforeParameters, _, _ := strings.Cut(value, ";") // some servers take "..;x" for ".."
	switch {
	case value == "":
		return "has no value for this record"
	case isInPath && (strings.ContainsAny(value, `/\`) || strings.Trim(beforeParameters, ". ") == ""):
		return "would leave its segment of the path"
	}
	return ""
}
