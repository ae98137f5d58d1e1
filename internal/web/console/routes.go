package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/fair"
)

// routes lists every path of the console. Names are query parameters, because a group may be called
// ".." or "a/b".
func (c *Console) routes() http.Handler {
	mux := http.NewServeMux()
	// Every page is index.html, whose script shows what the path names. {$} is the root.
	for _, page := range strings.Fields("{$} brokers broker topics topic groups group queues queue transactions " +
		"clients client applications application connectors schemas schema users acls quotas mirrors " +
		"login callback") { // the two steps of a single sign-on
		mux.HandleFunc("GET /"+page, func(w http.ResponseWriter, r *http.Request) { serveAsset(w, r, "index.html") })
	}
	mux.HandleFunc("GET /assets/{file}", func(w http.ResponseWriter, r *http.Request) {
		serveAsset(w, r, r.PathValue("file"))
	})
	mux.Handle("GET /api/session", apiHandler(c.describeSession))
	mux.Handle("POST /api/login", apiHandler(c.logIn))
	if c.offersSingleSignOn() {
		mux.Handle("POST /api/sso-begin", apiHandler(c.beginSingleSignOn))
		mux.Handle("POST /api/sso-finish", apiHandler(c.finishSingleSignOn))
	}
	mux.Handle("POST /api/logout", apiHandler(c.logOut))
	for pattern, handle := range c.sessionRoutes() {
		mux.Handle(pattern, apiHandler(func(_ http.ResponseWriter, r *http.Request) (any, error) {
			// A session is a Kafka client with the user's credentials. It stays open until Done is
			// called.
			s, err := c.sessionOf(r)
			if err != nil {
				return nil, err
			}
			defer s.requests.Done()
			switch {
			case !isMeantFor(r, s.user):
				return nil, errOtherLogin
			case onlyReads(pattern):
				return handle(s, r)
			case c.opt.Config.ReadOnly:
				return nil, errReadOnly
			}
			judge := s.changes.Watch()
			result, err := handle(s, r)
			if errors.Is(err, admin.ErrNoEffect) {
				return map[string]string{"noEffect": err.Error()}, nil
			}
			return result, judge(err)
		}))
	}
	mux.HandleFunc("/", http.NotFound) // instead of 405 for a path that exists with another method
	return mux
}

// These routes read records. They are POSTs only because the offset ranges from which a query
// continues are too long for a URL.
const (
	recordsRoute  = "POST /api/topic/records"
	downloadRoute = "POST /api/topic/download"
)

// onlyReads reports whether a route is available in read-only mode. Any other POST route counts as a change.
func onlyReads(pattern string) bool {
	return strings.HasPrefix(pattern, "GET ") || pattern == recordsRoute || pattern == downloadRoute
}

var errReadOnly = statusError{http.StatusForbidden,
	errors.New("this console is read-only, because the broker has moldau.console.read.only=true")}

// sessionRoutes lists the routes that reach the cluster. A GET must change nothing in it.
func (c *Console) sessionRoutes() map[string]func(*session, *http.Request) (any, error) {
	return map[string]func(*session, *http.Request) (any, error){
		"GET /api/cluster":               describeCluster,
		"GET /api/broker":                describeBroker,
		"GET /api/broker/traffic":        describeTraffic,
		"POST /api/broker/config":        withBody(alterBrokerConfig),
		"GET /api/permissions":           c.describePermissions,
		"GET /api/chart":                 drawChart,
		"POST /api/reassignments/cancel": cancelReassignments,

		"GET /api/clients":              listClients,
		"GET /api/client":               describeClient,
		"GET /api/client/subscriptions": listMetricsSubscriptions,

		"GET /api/topics":            listTopics,
		"GET /api/topics/deleted":    listDeletedTopics,
		"GET /api/topic":             describeTopic,
		"GET /api/topic/counts":      countRecords,
		"GET /api/topic/groups":      listTopicGroups,
		"POST /api/topic/create":     withBody(createTopic),
		"POST /api/topic/delete":     withBody(deleteTopic),
		"POST /api/topic/undelete":   withBody(undeleteTopic),
		"POST /api/topic/config":     withBody(alterTopicConfig),
		"POST /api/topic/partitions": withBody(addPartitions),
		"POST /api/topic/trim":       withBody(trimTopic),
		recordsRoute:                 withBody(c.readRecords),
		downloadRoute:                withBody(c.downloadRecords),
		"POST /api/topic/replicas":   withBody(changeReplicas),
		"POST /api/topic/produce":    withBody(c.produce),

		"GET /api/schemas":               c.listSubjects,
		"GET /api/schema":                describeSubject,
		"POST /api/schema/register":      withBody(registerSchema),
		"POST /api/schema/compatibility": withBody(setCompatibility),
		"POST /api/schema/delete":        withBody(deleteSubject),

		"GET /api/groups":         listGroups,
		"GET /api/group":          describeGroup,
		"GET /api/group/journal":  describeJournal, // its past rebalances
		"POST /api/group/preview": withBody(previewReset),
		"POST /api/group/reset":   withBody(resetOffsets),
		"POST /api/group/delete":  withBody(deleteGroup),

		// A queue is a share group. A redrive makes its dead letters deliverable again.
		"GET /api/queues":         c.listQueues,
		"GET /api/queue":          c.describeQueue,
		"POST /api/queue/redrive": withBody(c.redrive),

		"GET /api/transactions":       c.listTransactions,
		"POST /api/transaction/abort": withBody(abortTransaction),
		"GET /api/applications":       listApplications,
		"GET /api/application":        describeApplication,
		"GET /api/connectors":         listConnectors,

		"GET /api/mirrors": listMirrors,

		"GET /api/users":         listUsers,
		"POST /api/user/set":     withBody(setPassword),
		"POST /api/user/delete":  withBody(deleteUser),
		"GET /api/acls":          listACLs,
		"POST /api/acl/create":   withBody(createACLs),
		"POST /api/acl/delete":   withBody(deleteACL),
		"GET /api/quotas":        listQuotas,
		"POST /api/quota/set":    withBody(setQuota),
		"POST /api/quota/delete": withBody(deleteQuotas),
	}
}

const (
	requestTimeout = 20 * time.Second // less than the HTTP server's write timeout
	bodyBytesMax   = 4 << 20
)

// apiHandler returns a value, which is sent as JSON unless it is an svg. JSON must be able to
// encode it, so an unknown number is a nil pointer and not NaN.
type apiHandler func(http.ResponseWriter, *http.Request) (any, error)

func (handle apiHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Another site cannot add this custom header, because the console allows no CORS preflight.
	if r.Header.Get(apiHeader) == "" {
		http.Error(w, "the "+apiHeader+" header is missing", http.StatusForbidden)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	r = r.WithContext(ctx)
	r.Body = http.MaxBytesReader(w, r.Body, bodyBytesMax)
	result, err := handle(w, r)
	if image, ok := result.(svg); ok && err == nil {
		w.Header().Set("Content-Type", "image/svg+xml")
		_, _ = w.Write(image) // fails only if the client has disconnected
		return
	}
	if list, ok := result.(incompleteList); ok {
		w.Header().Set(warningHeader, list.warning)
		result = list.rows
	}
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		w.WriteHeader(statusOf(err))
		result = describeError(err)
	}
	_ = json.NewEncoder(w).Encode(result) // fails only if the client has disconnected
}

// warningHeader carries a warning that the page shows above the rows of a list.
const warningHeader = "X-Moldau-Warning"

// incompleteList is a result that lacks some rows, such as those of a coordinator without a leader.
type incompleteList struct {
	rows    any
	warning string
}

// listResult returns the result of a handler for rows from a list that was returned with err.
func listResult(rows any, err error) (any, error) {
	if errors.Is(err, admin.ErrIncompleteList) {
		return incompleteList{rows: rows, warning: err.Error()}, nil
	}
	return rows, err
}

// withBody adapts a handler whose request is JSON.
func withBody[T any](
	handle func(context.Context, *session, T) (any, error),
) func(*session, *http.Request) (any, error) {
	return func(s *session, r *http.Request) (any, error) {
		var body T
		err := json.NewDecoder(r.Body).Decode(&body)
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && strings.HasPrefix(wrong.Value, "number") {
			return nil, invalidf("the value for %s is too large, or not a whole number", strings.ToLower(wrong.Field))
		}
		if err != nil {
			return nil, invalidf("invalid request: %v", err)
		}
		return handle(r.Context(), s, body)
	}
}

// named is a request that only names an object.
type named struct{ Name string }

// deletion is a request that deletes an object, which may belong to an application.
type deletion struct {
	consent
	Name string
}

// consent is the part of a request that stands for the command line's question or its --force.
type consent struct {
	Accepted string // the risk that the user has seen and accepted
}

// require returns a riskError if there are risks, unless the user has accepted exactly these. So a user
// who changes the form afterwards is asked again.
func (c consent) require(risks []string) error {
	text := strings.Join(risks, "; ")
	if text == "" || text == c.Accepted {
		return nil
	}
	return riskError(text)
}

// riskError is a refusal that the user may override. The browser offers that with the message.
type riskError string

func (e riskError) Error() string { return string(e) }

// statusError is an error with an HTTP status code.
type statusError struct {
	code int
	error
}

// hintedError is a statusError with a remedy, which the page shows below the message.
type hintedError struct {
	statusError
	hint string
	// private is a cause that only the log may show, such as an error with internal addresses.
	private error
}

func (e hintedError) Unwrap() error { return e.statusError }

func hintedf(code int, hint, format string, args ...any) error {
	return hintedError{statusError: statusError{code, fmt.Errorf(format, args...)}, hint: hint}
}

func invalidf(format string, args ...any) error {
	return statusError{http.StatusBadRequest, fmt.Errorf(format, args...)}
}

func statusOf(err error) int {
	if e, ok := errors.AsType[statusError](err); ok {
		return e.code
	}
	if _, ok := errors.AsType[riskError](err); ok {
		return http.StatusConflict
	}
	if errors.Is(err, admin.ErrUnknownOutcome) {
		return http.StatusGatewayTimeout
	}
	if e, ok := errors.AsType[*admin.Error](err); ok && e.Err == nil { // a refusal by package admin itself
		return http.StatusBadRequest
	}
	switch code, _ := errors.AsType[*kerr.Error](err); code {
	case kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.TransactionalIDAuthorizationFailed:
		return http.StatusForbidden
	case kerr.UnknownTopicOrPartition, kerr.GroupIDNotFound:
		return http.StatusNotFound
	case nil: // not a Kafka error, so probably the connection to a broker failed
		return http.StatusBadGateway
	}
	return http.StatusUnprocessableEntity
}

// problem is an error as the browser shows it.
type problem struct {
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
	IsRisk  bool   `json:"isRisk,omitempty"` // the request succeeds with the message as its consent
}

// describeError returns nil for a nil error.
func describeError(err error) *problem {
	if err == nil {
		return nil
	}
	err = admin.Translate(err)
	p := &problem{Message: err.Error()}
	_, p.IsRisk = errors.AsType[riskError](err)
	e, ok := errors.AsType[*admin.Error](err)
	if ok && !strings.Contains(e.Hint, "--") && !strings.Contains(e.Hint, "moldau ") {
		p.Hint = e.Hint // a hint that names a flag or a command is of no use in a browser
	}
	if hinted, ok := errors.AsType[hintedError](err); ok {
		p.Hint = hinted.hint
	}
	return p
}

// part is a section of a page that can fail on its own, usually for lack of a permission.
type part[T any] struct {
	Value T        `json:"value"`
	Error *problem `json:"error,omitempty"`
}

func valueOrError[T any](value T, err error) part[T] { return part[T]{value, describeError(err)} }

// acquire waits for the turn of user, and returns the function that ends it.
func acquire(ctx context.Context, turns *fair.Turns, user string) (release func(), err error) {
	if turns.Acquire(ctx, user) != nil {
		return nil, statusError{http.StatusServiceUnavailable,
			errors.New("the console is busy with other requests; try again")}
	}
	return turns.Release, nil
}
