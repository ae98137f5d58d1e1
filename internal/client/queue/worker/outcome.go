package worker

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"
)

const (
	// responseBytesMax is how much of a response is read, so that its connection can be used again.
	responseBytesMax = 64 << 10
	retryAfterMax    = time.Hour
)

// outcome is the result of a request.
type outcome struct {
	meaning     meaning
	status      int // 0 without a response
	retryAfter  time.Duration
	text        string
	hadOldToken bool // so a 401 may pass with a new one
}

// statusUnsendable stands for a record for which no request can be made. A misspelled field has that effect on
// every record, so it counts like a refusal.
const statusUnsendable = -1

// meaning classifies a status by RFC 9110. Whether the last three concern the record is for health to say.
type meaning int

const (
	isAccepted       meaning = iota
	isAbsent                 // done, as the user has said, but no sign that the URL is right
	mayBeAbsent              // there is nothing to delete, which a wrong URL would say too
	settingsAreWrong         // no request with this URL, method and login can succeed
	endpointIsBusy           // or unreachable, which says nothing about the record
	mayPass                  // the same request may succeed later
	isRefused                // likewise, but a wrong URL has the same effect
	isInvalid                // the same request would fail again
)

// outcomeOf closes a response.
func outcomeOf(response *http.Response, m meaning) outcome {
	// The body is not reported, because an error page can repeat a secret URL.
	_, _ = io.CopyN(io.Discard, response.Body, responseBytesMax)
	_ = response.Body.Close()
	o := outcome{meaning: m, status: response.StatusCode}
	if m == isAccepted || m == isAbsent {
		return o
	}
	o.text = fmt.Sprintf("HTTP %d", o.status)
	if wait := parseRetryAfter(response.Header.Get("Retry-After")); wait > 0 && o.meaning != settingsAreWrong {
		o.meaning = endpointIsBusy
		o.retryAfter = wait
	}
	return o
}

func meaningOf(status int) meaning {
	switch status {
	case http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusProxyAuthRequired,
		http.StatusRequestURITooLong, http.StatusUpgradeRequired, http.StatusHTTPVersionNotSupported:
		return settingsAreWrong
	case http.StatusTooManyRequests, http.StatusNetworkAuthenticationRequired: // both of RFC 6585
		return endpointIsBusy
	case http.StatusForbidden, http.StatusNotFound, http.StatusGone:
		return isRefused
	// With an Idempotency-Key, 409 means that an earlier request for the record is still running.
	case http.StatusRequestTimeout, http.StatusConflict, http.StatusMisdirectedRequest, http.StatusLocked,
		http.StatusTooEarly:
		return mayPass
	}
	switch status / 100 {
	case 2:
		return isAccepted
	case 3:
		return settingsAreWrong
	case 4:
		return isInvalid
	}
	return mayPass
}

// isFinal reports whether a record that is at fault needs no further attempt.
func (o outcome) isFinal() bool {
	return o.meaning == isInvalid || o.status == http.StatusGone || o.status == statusUnsendable
}

// parseRetryAfter returns 0 for a header that is missing or invalid.
func parseRetryAfter(text string) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		return min(time.Duration(seconds)*time.Second, retryAfterMax)
	}
	if at, err := http.ParseTime(text); err == nil {
		return min(time.Until(at), retryAfterMax)
	}
	return 0
}
