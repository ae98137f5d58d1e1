package admin

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Token is a delegation token (KIP-48). Principals have the form User:alice.
type Token struct {
	ID string `json:"id"`
	// HMAC is the token's password, in base64. It is empty if the broker has another secret key than the
	// one that signed the token.
	HMAC       string    `json:"hmac,omitempty"`
	Owner      string    `json:"owner"`
	Requester  string    `json:"requester"`
	Renewers   []string  `json:"renewers"`
	IssuedAt   time.Time `json:"issuedAt"`
	ExpiresAt  time.Time `json:"expiresAt"`
	RenewUntil time.Time `json:"renewUntil"`
}

// TokenSpec describes a new token. Owner and Renewers are user names.
type TokenSpec struct {
	Owner    string // empty: the caller
	Renewers []string
	Lifetime time.Duration // 0: the cluster's limit
}

const secretKeyHint = "set the same delegation.token.secret.key on all nodes"

// CreateToken creates a token, and waits until every live broker accepts it. If one would not, because
// it has another secret key, CreateToken tries to revoke the token, and fails.
func (cl *Client) CreateToken(ctx context.Context, spec TokenSpec) (Token, error) {
	req := kmsg.NewPtrCreateDelegationTokenRequest()
	req.MaxLifetimeMillis = periodMillis(spec.Lifetime)
	if spec.Owner != "" {
		req.OwnerPrincipalType = new("User")
		req.OwnerPrincipalName = &spec.Owner
	}
	renewers := []string{}
	for _, name := range spec.Renewers {
		renewer := kmsg.CreateDelegationTokenRequestRenewer{PrincipalType: "User", PrincipalName: name}
		req.Renewers = append(req.Renewers, renewer)
		renewers = append(renewers, "User:"+name)
	}
	resp, err := req.RequestWith(ctx, cl.kafka)
	if err != nil {
		return Token{}, Translate(err)
	}
	if err := tokenError(resp.ErrorCode); err != nil {
		return Token{}, err
	}
	t := Token{
		ID:         resp.TokenID,
		HMAC:       base64.StdEncoding.EncodeToString(resp.HMAC),
		Owner:      resp.PrincipalType + ":" + resp.PrincipalName,
		Requester:  resp.TokenRequesterPrincipalType + ":" + resp.TokenRequesterPrincipalName,
		Renewers:   renewers,
		IssuedAt:   time.UnixMilli(resp.IssueTimestamp).UTC(),
		ExpiresAt:  time.UnixMilli(resp.ExpiryTimestamp).UTC(),
		RenewUntil: time.UnixMilli(resp.MaxTimestamp).UTC(),
	}
	cl.AwaitPropagation(ctx) // until the live brokers have the token in their metadata
	if err := cl.checkSecretKeys(ctx, t); err != nil {
		return Token{}, errors.Join(err, cl.RevokeToken(ctx, t))
	}
	return t, nil
}

// checkSecretKeys returns an error if a broker reports that it cannot verify t. It ignores those that
// do not respond.
func (cl *Client) checkSecretKeys(ctx context.Context, t Token) error {
	// Each broker computes the HMAC with its own secret key, so another HMAC reveals another key.
	ctx, cancel := context.WithTimeout(ctx, PropagationTimeout)
	defer cancel()
	brokers, _ := cl.kadm.ListBrokers(ctx) // the token exists even if this fails
	for _, id := range brokers.NodeIDs() {
		tokens, err := describeTokens(ctx, cl.kafka.Broker(int(id)), []string{strings.TrimPrefix(t.Owner, "User:")})
		hasOtherKey := slices.ContainsFunc(tokens, func(d Token) bool { return d.ID == t.ID && d.HMAC != t.HMAC })
		if hasOtherKey || errors.Is(err, kerr.DelegationTokenAuthDisabled) {
			return &Error{
				Message: fmt.Sprintf("broker %d would refuse the token, because it lacks the controller's key", id),
				Hint:    secretKeyHint,
			}
		}
	}
	return nil
}

// ListTokens returns the tokens that the caller may see, oldest first. With user names, it returns only
// the tokens of which one of those is the owner, the requester or a renewer.
func (cl *Client) ListTokens(ctx context.Context, users ...string) ([]Token, error) {
	return describeTokens(ctx, cl.kafka, users)
}

func describeTokens(ctx context.Context, broker kmsg.Requestor, users []string) ([]Token, error) {
	req := kmsg.NewPtrDescribeDelegationTokenRequest()
	for _, name := range users {
		owner := kmsg.DescribeDelegationTokenRequestOwner{PrincipalType: "User", PrincipalName: name}
		req.Owners = append(req.Owners, owner)
	}
	resp, err := req.RequestWith(ctx, broker)
	if err != nil {
		return nil, Translate(err)
	}
	tokens := []Token{}
	for _, d := range resp.TokenDetails {
		t := Token{
			ID:         d.TokenID,
			HMAC:       base64.StdEncoding.EncodeToString(d.HMAC),
			Owner:      d.PrincipalType + ":" + d.PrincipalName,
			Requester:  d.TokenRequesterPrincipalType + ":" + d.TokenRequesterPrincipalName,
			Renewers:   []string{},
			IssuedAt:   time.UnixMilli(d.IssueTimestamp).UTC(),
			ExpiresAt:  time.UnixMilli(d.ExpiryTimestamp).UTC(),
			RenewUntil: time.UnixMilli(d.MaxTimestamp).UTC(),
		}
		for _, r := range d.Renewers {
			t.Renewers = append(t.Renewers, r.PrincipalType+":"+r.PrincipalName)
		}
		tokens = append(tokens, t)
	}
	slices.SortStableFunc(tokens, func(a, b Token) int { return a.IssuedAt.Compare(b.IssuedAt) })
	return tokens, tokenError(resp.ErrorCode)
}

// FindToken returns one token, which may lack its HMAC.
func (cl *Client) FindToken(ctx context.Context, id string) (Token, error) {
	tokens, err := cl.ListTokens(ctx)
	if err != nil {
		return Token{}, err
	}
	i := slices.IndexFunc(tokens, func(t Token) bool { return t.ID == id })
	if i < 0 {
		return Token{}, &Error{
			Message: fmt.Sprintf("token %s does not exist, or you may not see it", id),
			Hint:    "list tokens with: moldau token list",
		}
	}
	return tokens[i], nil
}

// DescribeToken returns one token with its HMAC.
func (cl *Client) DescribeToken(ctx context.Context, id string) (Token, error) {
	t, err := cl.FindToken(ctx, id)
	if err == nil && t.HMAC == "" {
		return Token{}, &Error{
			Message: fmt.Sprintf("token %s was signed with another key than the broker's", id),
			Hint:    secretKeyHint + ", or revoke the token",
		}
	}
	return t, err
}

// RenewToken makes t expire after period, within the cluster's limits, and returns its new expiry. A
// period of 0 selects the longest.
func (cl *Client) RenewToken(ctx context.Context, t Token, period time.Duration) (time.Time, error) {
	mac, err := base64.StdEncoding.DecodeString(t.HMAC)
	if err != nil {
		return time.Time{}, err
	}
	req := &kmsg.RenewDelegationTokenRequest{HMAC: mac, RenewTimeMillis: periodMillis(period)}
	resp, err := req.RequestWith(ctx, cl.kafka)
	if err != nil {
		return time.Time{}, Translate(err)
	}
	cl.AwaitPropagation(ctx)
	return time.UnixMilli(resp.ExpiryTimestamp).UTC(), tokenError(resp.ErrorCode)
}

// RevokeToken deletes t, and waits until every live broker refuses it.
func (cl *Client) RevokeToken(ctx context.Context, t Token) error {
	mac, err := base64.StdEncoding.DecodeString(t.HMAC)
	if err != nil {
		return err
	}
	// The HMAC is unknown if the secret key has changed. Moldau accepts the token's ID in its
	// place.
	if len(mac) == 0 {
		mac = []byte(t.ID)
	}
	req := &kmsg.ExpireDelegationTokenRequest{HMAC: mac, ExpiryPeriodMillis: -1} // a negative period deletes
	resp, err := req.RequestWith(ctx, cl.kafka)
	if err != nil {
		return Translate(err)
	}
	cl.AwaitPropagation(ctx)
	return tokenError(resp.ErrorCode)
}

// periodMillis converts a period for a request, in which -1 selects the cluster's limit.
func periodMillis(period time.Duration) int64 {
	if period == 0 {
		return -1
	}
	return max(period.Milliseconds(), 1)
}

// tokenError explains an error code of the token requests, whose responses have no message.
func tokenError(code int16) error {
	err := kerr.ErrorForCode(code)
	e := &Error{Err: err}
	switch {
	case errors.Is(err, kerr.DelegationTokenAuthDisabled):
		e.Message = "delegation tokens are disabled"
		e.Hint = secretKeyHint
	case errors.Is(err, kerr.DelegationTokenRequestNotAllowed):
		e.Message = "tokens cannot be managed anonymously or with a token"
		e.Hint = "log in with Kerberos, a password, OAuth or a client certificate"
	case errors.Is(err, kerr.DelegationTokenAuthorizationFailed):
		e.Message = "a token for another owner needs the CREATE_TOKENS permission on that user"
	case errors.Is(err, kerr.DelegationTokenOwnerMismatch):
		e.Message = "you are not the token's owner or renewer"
	case errors.Is(err, kerr.DelegationTokenExpired):
		e.Message = "the token has expired"
	case errors.Is(err, kerr.PolicyViolation):
		e.Message = "you have created too many tokens"
		e.Hint = "revoke some, or give them a shorter lifetime"
	case errors.Is(err, kerr.UnsupportedVersion):
		e.Message = "a node runs a release without delegation tokens"
		e.Hint = "upgrade all nodes"
	default:
		return Translate(err)
	}
	return e
}
