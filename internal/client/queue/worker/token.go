package worker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
)

// tokens shares one access token (RFC 6749, 4.4) among the runners.
type tokens struct {
	current  atomic.Pointer[oauth2.Token]
	fetching chan struct{} // has an element while a runner asks for one
}

// get reports whether this call has fetched the token.
func (t *tokens) get(
	ctx context.Context, config *clientcredentials.Config, client *http.Client,
) (_ *oauth2.Token, isNew bool, err error) {
	select {
	case t.fetching <- struct{}{}:
		defer func() { <-t.fetching }()
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}
	if token := t.current.Load(); token.Valid() {
		return token, false, nil
	}
	token, err := config.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
	t.current.Store(token)
	return token, true, err
}

// drop forgets a token that the endpoint has refused.
func (t *tokens) drop(token *oauth2.Token) { t.current.CompareAndSwap(token, nil) }

// outcomeOfLogin never blames the record. It leaves out the body of the response, which can repeat the secret.
func outcomeOfLogin(err error) outcome {
	const prefix = "cannot get an OAuth token: "
	refusal, hasResponse := errors.AsType[*oauth2.RetrieveError](err)
	if !hasResponse {
		cause := "there was no valid response"
		if failed, ok := errors.AsType[*net.OpError](err); ok {
			cause = failed.Error()
		}
		return outcome{meaning: endpointIsBusy, text: prefix + cause}
	}
	status := refusal.Response.StatusCode
	o := outcome{meaning: settingsAreWrong, text: fmt.Sprintf("%sHTTP %d", prefix, status)}
	if m := meaningOf(status); m == endpointIsBusy || m == mayPass {
		o.meaning = endpointIsBusy
		o.retryAfter = parseRetryAfter(refusal.Response.Header.Get("Retry-After"))
	}
	return o
}
