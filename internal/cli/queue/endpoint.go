package queue

import (
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/queue/worker"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/units"
)

// endpointFlags say which request is sent for a record. Their errors repeat no value, which may be a secret.
type endpointFlags struct {
	address, addressVariable     string
	headers                      []string
	headerFiles, headerVariables []string
	oauth                        command.Secret
	method, onDelete             string
	idempotencyKey               string
	doneStatuses                 []int
	rate                         requestRate
}

func (f *endpointFlags) add(set *pflag.FlagSet) {
	set.StringVar(&f.address, "post", "",
		`send each record to this URL, or to that in @FILE; its path and query may have parts such as \(.key.id)`)
	set.StringVar(&f.addressVariable, "post-env", "", "environment variable with that URL")
	set.Var(command.NewEnumFlag(&f.method, "POST", "POST", "PUT", "PATCH", "DELETE"), "method", "of the requests")
	set.Var(command.NewEnumFlag(&f.onDelete, "", "POST", "PUT", "PATCH", "DELETE", worker.SkipDeletions), "on-delete",
		"method for a tombstone (default: DELETE for PUT or PATCH to a URL with such a part, or else the same)")
	set.StringArrayVarP(&f.headers, "header", "H", nil, "'Name: value', or @FILE with such lines (repeatable)")
	set.StringArrayVar(&f.headerFiles, "header-file", nil, "NAME=FILE with the value of a header, or FILE with lines")
	set.StringArrayVar(&f.headerVariables, "header-env", nil, "the same for an environment variable")
	f.oauth.AddFlags(set, "oauth", "the lines token_url=, client_id= and client_secret= of an OAuth 2 client")
	set.StringVar(&f.idempotencyKey, "idempotency-key", "",
		"expression for the header Idempotency-Key (default: the position of the record)")
	set.IntSliceVar(&f.doneStatuses, "done-status", nil, "statuses besides 2xx that accept a record, such as 409")
	set.Var(&f.rate, "rate", "most requests of all workers of the queue together, such as 100/m or 5/s")
	command.MarkTakesFile(set, "post")
	command.MarkField(set, "url", "post", "post-env")
	command.MarkField(set, "headers", "header", "header-file", "header-env")
}

func (f *endpointFlags) hasAddress() bool { return f.address != "" || f.addressVariable != "" }

// check returns the part of the endpoint that needs no secret.
func (f *endpointFlags) check() (*worker.Endpoint, error) {
	e := &worker.Endpoint{Method: f.method, DoneStatuses: f.doneStatuses, PerSecond: f.rate.perSecond}
	isNeverDone := func(status int) bool {
		temporary := []int{http.StatusUnauthorized, http.StatusRequestTimeout, http.StatusTooManyRequests}
		return status < 200 || status > 499 || slices.Contains(temporary, status)
	}
	switch {
	case (f.address == "") == (f.addressVariable == ""):
		return nil, command.Usagef("--post needs one URL, such as https://host/path")
	case slices.ContainsFunc(f.doneStatuses, isNeverDone):
		return nil, command.Usagef("--done-status must be below 500, and not 401, 408 or 429, which deliver nothing")
	}
	if f.idempotencyKey != "" {
		var err error
		if e.IdempotencyKey, err = recordjson.NewKeyParts(f.idempotencyKey); err != nil {
			return nil, command.Usagef("--idempotency-key: %v", err)
		}
	}
	if f.address == "" || strings.HasPrefix(f.address, "@") {
		return e, nil
	}
	return e, f.setAddress(e, f.address)
}

func (f *endpointFlags) setAddress(e *worker.Endpoint, text string) (err error) {
	if e.Address, err = worker.ParseAddress(strings.TrimSpace(text)); err != nil {
		return command.Usagef("--post: %v", err)
	}
	namesResource := len(e.Address.Expressions()) > 0
	switch {
	case f.onDelete != "":
		e.OnDelete = f.onDelete
	case namesResource && f.method != http.MethodPost:
		e.OnDelete = http.MethodDelete
	default:
		e.OnDelete = f.method
	}
	return nil
}

// parse also reads the files and the variables.
func (f *endpointFlags) parse(env command.Environ) (*worker.Endpoint, error) {
	e, err := f.parseWithoutLogin(env)
	if err != nil {
		return nil, err
	}
	if e.Header, err = f.readHeaders(env); err != nil {
		return nil, command.Usagef("--header: %v", err)
	}
	if !f.oauth.IsSet() {
		return e, nil
	}
	text, err := f.oauth.Read(env)
	if err == nil {
		e.OAuth, err = worker.ParseOAuth(parseAssignments(text))
	}
	switch {
	case err != nil:
		return nil, command.BlameFlag("oauth-file", command.Usagef("the OAuth client: %v", err))
	case e.Header.Get("Authorization") != "":
		return nil, command.Usagef("--header has Authorization, which the token of OAuth would replace")
	}
	return e, nil
}

func (f *endpointFlags) parseWithoutLogin(env command.Environ) (*worker.Endpoint, error) {
	e, err := f.check()
	if err != nil || e.Address != nil {
		return e, err
	}
	text, err := command.Secret{File: strings.TrimPrefix(f.address, "@"), Variable: f.addressVariable}.Read(env)
	if err != nil {
		return nil, command.Usagef("--post: %v", err)
	}
	return e, f.setAddress(e, text)
}

var headerLine = regexp.MustCompile(`^([\w.-]+):[ \t]*([^\x00-\x1f\x7f]*)$`)

var namedHeaderSource = regexp.MustCompile(`^([\w-]+)=(.+)$`)

// readHeaderSource returns the lines for an argument of --header-file or --header-env.
func readHeaderSource(env command.Environ, argument string, isFile bool) (string, error) {
	prefix := ""
	if parts := namedHeaderSource.FindStringSubmatch(argument); parts != nil {
		prefix, argument = parts[1]+": ", parts[2]
	}
	source := command.Secret{Variable: argument}
	if isFile {
		source = command.Secret{File: argument}
	}
	text, err := source.Read(env)
	return prefix + text, err
}

func (f *endpointFlags) readHeaders(env command.Environ) (_ http.Header, err error) {
	header := http.Header{}
	for i, text := range slices.Concat(f.headers, f.headerFiles, f.headerVariables) {
		if i >= len(f.headers) {
			text, err = readHeaderSource(env, text, i < len(f.headers)+len(f.headerFiles))
		} else if path, isFile := strings.CutPrefix(text, "@"); isFile {
			var content []byte
			content, err = command.ReadLimited(path)
			text = config.DecodeByteOrderMark(content)
		}
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(text) {
			parts := headerLine.FindStringSubmatch(strings.TrimSpace(line))
			if parts != nil {
				header.Add(parts[1], parts[2])
			} else if strings.TrimSpace(line) != "" {
				return nil, errors.New("expected 'Name: value', or @FILE with such lines")
			}
		}
	}
	return header, nil
}

// parseAssignments reads lines of the form name=value. A secret may have any character, so there are no escapes.
func parseAssignments(text string) map[string]string {
	values := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, isAssignment := strings.Cut(strings.TrimSpace(line), "=")
		if isAssignment && !strings.HasPrefix(name, "#") {
			values[strings.ToLower(strings.TrimSpace(name))] = strings.TrimSpace(value)
		}
	}
	return values
}

// requestRate is a flag value such as 100/m or 30/10s.
type requestRate struct {
	text      string
	perSecond float64
}

func (r *requestRate) String() string { return r.text }

// Type implements pflag.Value.
func (*requestRate) Type() string { return "count/time" }

// Set implements pflag.Value.
func (r *requestRate) Set(text string) error {
	count, period, _ := strings.Cut(strings.ReplaceAll(text, " ", ""), "/")
	if !strings.ContainsAny(period, "0123456789") {
		period = "1" + period
	}
	n, countErr := strconv.ParseUint(count, 10, 32)
	d, periodErr := units.ParseDuration(period)
	if countErr != nil || periodErr != nil || n == 0 || d < time.Millisecond {
		return errors.New("must be a count per time, such as 5/s, 100/m, 1000/h or 30/10s")
	}
	*r = requestRate{text: text, perSecond: float64(n) / d.Seconds()}
	return nil
}
