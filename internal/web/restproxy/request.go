package restproxy

import (
	"cmp"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"io"
	"math"
	"mime"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/core/access"
)

const (
	mediaJSON   = "application/json"
	mediaV2     = "application/vnd.kafka.v2+json"
	mediaEvents = "text/event-stream"

	bodyBytesMax = 16 << 20
	// bodyCopies is how many copies of a body exist at once: the text, its values and their batches.
	bodyCopies = 3
	// operationTimeout limits the work of a request, apart from its wait for records.
	operationTimeout = 20 * time.Second
	// transferTimeout limits the time to receive a body, and to send one part of a response.
	transferTimeout = 30 * time.Second
	// turnDuration is how long a request converts records before it lets others have the CPU.
	turnDuration = 10 * time.Millisecond
)

// request is one HTTP request, with the resources that it holds.
type request struct {
	proxy  *Proxy
	w      http.ResponseWriter
	r      *http.Request
	ctx    context.Context
	cancel context.CancelCauseFunc
	login

	// avroForm is the form of Avro data to produce: "readable" as a read returns it, "standard" for the
	// JSON encoding of Avro's specification, or empty for that encoding unless the data fits both.
	avroForm string

	client   *client // nil unless borrowed
	reserved int     // bytes of memory
}

func (p *Proxy) serve(h handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.serving.RLock() // Close takes the write lock to wait for the requests
		defer p.serving.RUnlock()
		rq := &request{proxy: p, w: w, r: r, login: p.loginOf(r)}
		rq.ctx, rq.cancel = context.WithCancelCause(r.Context())
		defer rq.cancel(nil)
		// p.running ends when the proxy is closed.
		stopWatching := context.AfterFunc(p.running, func() { rq.cancel(context.Cause(p.running)) })
		defer stopWatching()
		defer p.limits.remove(rq) // frees the memory that it has reserved
		defer rq.returnClient()
		err := context.Cause(p.running)
		if err == nil {
			err = h(rq)
		}
		if err != nil {
			e := rq.explain(err)
			rq.respondToFailure(e, e)
		}
	})
}

func (p *Proxy) loginOf(r *http.Request) login {
	user, credentials := p.opt.Login(r)
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // an empty host matches only the wildcard of an ACL
	return login{
		user:      user,
		host:      host,
		mechanism: credentials.Mechanism,
		username:  credentials.Username,
		password:  credentials.Password,
		token:     credentials.Token,
	}
}

// explain prefers the reason for which the proxy has ended a request to the error that this has caused.
func (rq *request) explain(err error) *apiError {
	if cause, ok := errors.AsType[*apiError](context.Cause(rq.ctx)); ok {
		return cause
	}
	return toAPIError(err)
}

// borrowClient sets rq.client to a pooled Kafka client with the user's login, once the user is
// within the quota for the direction: producing, consuming, or unmetered for none.
func (rq *request) borrowClient(d direction) (err error) {
	if d != unmetered {
		if err := rq.proxy.limits.awaitQuota(rq.ctx, quotaKey{rq.user, d}, throttleWaitMax); err != nil {
			return err
		}
	}
	rq.client, err = rq.proxy.clients.get(rq.ctx, rq.login)
	if err == nil {
		rq.client.direction.Store(int32(d))
	}
	return err
}

func (rq *request) returnClient() {
	if rq.client != nil {
		rq.proxy.clients.put(rq.client)
		rq.client = nil
	}
}

// compute runs work that needs the CPU for a time in proportion to its input. It first waits for
// one of the CPUs that the proxy may use, so that the proxy cannot starve the broker in its
// process.
func (rq *request) compute(ctx context.Context, work func() error) error {
	if err := rq.proxy.cpu.Acquire(ctx, rq.user); err != nil {
		return errorf(codeUnavailable, "this node's REST proxy is too busy; try again")
	}
	defer rq.proxy.cpu.Release()
	return work()
}

// turn measures the work on records within compute. Their size says little about it, because a schema can
// expand a few bytes to a megabyte.
type turn struct{ start time.Time }

// isOver is called before each record. The first call starts the turn, so each turn makes progress.
func (t *turn) isOver() bool {
	if t.start.IsZero() {
		t.start = time.Now()
		return false
	}
	return time.Since(t.start) > turnDuration
}

// withoutCPU is for use within compute. It gives up the CPU, calls wait, and then queues for the
// CPU again behind the other requests.
func (rq *request) withoutCPU(ctx context.Context, wait func()) {
	rq.proxy.cpu.Release()
	defer func() { _ = rq.proxy.cpu.Acquire(context.WithoutCancel(ctx), rq.user) }() // only ctx can fail it
	wait()
}

// reserveTotal sets the memory that the request holds, and fails if the proxy's limit does not
// allow that.
func (rq *request) reserveTotal(bytes int) error {
	return rq.proxy.limits.reserve(rq, bytes, rq.proxy.limits.memoryMax)
}

func (rq *request) freeMemory() { _ = rq.reserveTotal(0) } // only growth can fail

// checkLogin fails if the password has changed, the user was deleted or the token has expired since the
// request began. The brokers notice only a deletion, because the Kafka connections have logged in already.
func (rq *request) checkLogin() error {
	isValid, err := rq.proxy.opt.IsLoginValid(rq.r)
	if err != nil {
		return errorf(codeUnavailable, "the credentials cannot be checked now; try again")
	}
	if !isValid {
		return errorf(codeUnauthenticated, "the credentials of this request are no longer valid")
	}
	return nil
}

func (rq *request) authorize(op access.Operation, resource access.Resource, name string) error {
	if rq.proxy.opt.Authorize(rq.r, op, resource, name, false /* quiet */) {
		return nil
	}
	return errorf(codeForbidden, "%s lacks the permission %v on %v %.250q", rq.user, op, resource, name)
}

// may is like authorize, but a denial is no error and is not audited.
func (rq *request) may(op access.Operation, resource access.Resource, name string) bool {
	return rq.proxy.opt.Authorize(rq.r, op, resource, name, true /* quiet */)
}

func (rq *request) contentType() string {
	media, _, _ := mime.ParseMediaType(rq.r.Header.Get("Content-Type")) // the caller rejects an empty one
	return media
}

func (rq *request) accepts(media string) bool {
	return strings.Contains(strings.Join(rq.r.Header.Values("Accept"), ","), media)
}

func (rq *request) requireJSON() error {
	if media := rq.contentType(); media != mediaJSON && media != mediaV2 {
		return errorf(http.StatusUnsupportedMediaType, "the Content-Type must be %s", mediaJSON)
	}
	return nil
}

// decodeBody reads the body into v.
func (rq *request) decodeBody(v any) error {
	body, err := rq.readBody()
	if err != nil {
		return err
	}
	return rq.compute(rq.ctx, func() error { return unmarshal(body, v) })
}

// readBody also reserves the memory for converting the body.
func (rq *request) readBody() ([]byte, error) {
	body, err := rq.readBodyUpTo(bodyBytesMax)
	if err != nil {
		return nil, err
	}
	return body, rq.reserveTotal(bodyCopies * len(body))
}

func (rq *request) readBodyUpTo(bytesMax int) ([]byte, error) {
	if encoding := rq.r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return nil, errorf(http.StatusUnsupportedMediaType, "the Content-Encoding %.40q is not supported", encoding)
	}
	return rq.readEncodedBody(bytesMax)
}

// readEncodedBody returns the body as it is sent, and never nil without an error. It reserves memory as the
// body arrives, so that a Content-Length alone takes little.
func (rq *request) readEncodedBody(bytesMax int) ([]byte, error) {
	tooLarge := errorf(codeTooLarge, "the body exceeds the limit of %d bytes; send less at a time", bytesMax)
	if rq.r.ContentLength > int64(bytesMax) {
		return nil, tooLarge
	}
	capacityMax := bytesMax + 1 // the last read finds the end
	if rq.r.ContentLength >= 0 {
		capacityMax = int(rq.r.ContentLength) + 1
	}
	var body []byte
	for {
		if len(body) == cap(body) {
			capacity := nextCapacity(len(body), capacityMax)
			if err := rq.reserveTotal(capacity); err != nil {
				return nil, err
			}
			body = append(make([]byte, 0, capacity), body...)
		}
		n, err := rq.r.Body.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		switch {
		case len(body) > bytesMax:
			return nil, tooLarge
		case errors.Is(err, io.EOF):
			return body, nil
		case err != nil:
			return nil, badRequest("cannot read the body: %v", err)
		}
	}
}

// nextCapacity returns the size for a buffer that is full at length bytes. The sizes are counted down from
// the final one, so that the last step copies only a small part of the body.
func nextCapacity(length, final int) int {
	const firstBytesMax, growth = 64 << 10, 8
	capacity := final
	for capacity > max(growth*length, firstBytesMax) {
		capacity = (capacity + growth - 1) / growth
	}
	return capacity
}

// writeHeader begins the response.
func (rq *request) writeHeader(status int, media string) {
	if rq.r.Context().Err() == nil { // a client that gives up a long poll is no failure
		rq.proxy.responses[status/100].Add(1) // by the first digit
	}
	rq.w.Header().Set("Content-Type", media)
	rq.extendWriteDeadline()
	rq.w.WriteHeader(status)
}

func (rq *request) extendWriteDeadline() {
	// This fails only on a closed connection, which the next write notices.
	_ = http.NewResponseController(rq.w).SetWriteDeadline(time.Now().Add(transferTimeout))
}

// send writes and flushes one part of a response.
func (rq *request) send(part []byte) error {
	rq.extendWriteDeadline()
	if _, err := rq.w.Write(part); err != nil {
		return err
	}
	return http.NewResponseController(rq.w).Flush()
}

// respond writes a whole response.
func (rq *request) respond(status int, body any) { rq.respondWithText(status, appendJSON(nil, body)) }

func (rq *request) respondWithText(status int, text []byte) {
	rq.returnClient() // the HTTP client may be slow
	media := mediaJSON
	if rq.accepts(mediaV2) {
		media = mediaV2
	}
	rq.writeHeader(status, media)
	_, _ = rq.w.Write(append(text, '\n')) // an error means that the client has gone
}

// respondToFailure responds with the status of failure, or with 200 if that is nil.
func (rq *request) respondToFailure(failure *apiError, body any) {
	rq.respond(rq.statusAfter(failure), body)
}

// statusAfter returns the status for a failure, which may be nil, and sets the headers that go with it.
func (rq *request) statusAfter(failure *apiError) int {
	if failure == nil {
		return http.StatusOK
	}
	switch failure.status() {
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		seconds := math.Ceil(cmp.Or(failure.retryAfter, time.Second).Seconds())
		rq.w.Header().Set("Retry-After", strconv.Itoa(int(seconds)))
	}
	return failure.status()
}

// appendJSON encodes one of the proxy's response types, which cannot fail. A name or a message may hold
// invalid UTF-8, which is replaced.
func appendJSON(b []byte, v any) []byte {
	text, _ := json.Marshal(v, jsontext.AllowInvalidUTF8(true))
	return append(b, text...)
}
