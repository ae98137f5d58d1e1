package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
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
	req := kadm.CreateDelegationToken{Renewers: userPrincipals(spec.Renewers), MaxLifetime: tokenPeriod(spec.Lifetime)}
	if spec.Owner != "" {
		req.Owner = &kadm.Principal{Name: spec.Owner}
	}
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	created, err := cl.Kadm.CreateDelegationToken(limited, req)
	if err != nil {
		return Token{}, tokenError(err)
	}
	t := newToken(created)
	cl.AwaitPropagation(ctx) // until the live brokers have the token in their metadata
	if err := cl.checkSecretKeys(ctx, created); err != nil {
		return Token{}, errors.Join(err, cl.RevokeToken(ctx, t))
	}
	return t, nil
}

// checkSecretKeys returns an error if a broker reports that it cannot verify t. It tells OnOmission
// of those that do not respond.
func (cl *Client) checkSecretKeys(ctx context.Context, t kadm.DelegationToken) error {
	// Each broker computes the HMAC with its own secret key, so another HMAC reveals another key.
	hasOtherKey := func(d kmsg.DescribeDelegationTokenResponseTokenDetail) bool {
		return d.TokenID == t.TokenID && !slices.Equal(d.HMAC, t.HMAC)
	}
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(PropagationTimeout))
	defer cancel()
	brokers, _ := cl.Kadm.ListBrokers(ctx) // the token exists even if this fails
	refusals := ReadEach(brokers.NodeIDs(), func(id int32) error {
		req := kmsg.NewPtrDescribeDelegationTokenRequest() // kadm cannot choose the broker
		req.Owners = []kmsg.DescribeDelegationTokenRequestOwner{
			{PrincipalType: t.Owner.Type, PrincipalName: t.Owner.Name},
		}
		resp, err := req.RequestWith(ctx, cl.Kafka.Broker(int(id)))
		if err != nil {
			cl.noteOmission(fmt.Sprintf("broker %d has not confirmed that it accepts the token", id))
			return nil
		}
		isDisabled := resp.ErrorCode == kerr.DelegationTokenAuthDisabled.Code
		if isDisabled || slices.ContainsFunc(resp.TokenDetails, hasOtherKey) {
			return &Error{
				Message: fmt.Sprintf("broker %d would refuse the token, because it lacks the controller's key", id),
				Hint:    secretKeyHint,
			}
		}
		return nil
	})
	return cmp.Or(refusals...)
}

// ListTokens returns the tokens that the caller may see, oldest first. With user names, it returns only
// the tokens of which one of those is the owner, the requester or a renewer.
func (cl *Client) ListTokens(ctx context.Context, users ...string) ([]Token, error) {
	described, err := cl.Kadm.DescribeDelegationTokens(ctx, userPrincipals(users)...)
	if err != nil {
		return nil, tokenError(err)
	}
	tokens := []Token{}
	for _, d := range described {
		tokens = append(tokens, newToken(d))
	}
	slices.SortStableFunc(tokens, func(a, b Token) int { return a.IssuedAt.Compare(b.IssuedAt) })
	return tokens, nil
}

func newToken(d kadm.DelegationToken) Token {
	text := func(p kadm.Principal) string { return p.Type + ":" + p.Name }
	t := Token{
		ID:         d.TokenID,
		HMAC:       base64.StdEncoding.EncodeToString(d.HMAC),
		Owner:      text(d.Owner),
		Requester:  text(d.TokenRequesterPrincipal),
		Renewers:   []string{},
		IssuedAt:   d.IssueTimestamp,
		ExpiresAt:  d.ExpiryTimestamp,
		RenewUntil: d.MaxTimestamp,
	}
	for _, r := range d.Renewers {
		t.Renewers = append(t.Renewers, text(r))
	}
	return t
}

func userPrincipals(names []string) (principals []kadm.Principal) {
	for _, name := range names {
		principals = append(principals, kadm.Principal{Type: "User", Name: name})
	}
	return principals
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
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	expiry, err := cl.Kadm.RenewDelegationToken(limited, mac, tokenPeriod(period))
	if err != nil {
		return time.Time{}, tokenError(err)
	}
	cl.AwaitPropagation(ctx)
	return expiry, nil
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
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	// A negative period deletes the token.
	if _, err := cl.Kadm.ExpireDelegationToken(limited, mac, -time.Millisecond); err != nil {
		return tokenError(err)
	}
	cl.AwaitPropagation(ctx)
	return nil
}

// tokenPeriod converts a period for a request, in which -1 ms selects the cluster's limit.
func tokenPeriod(period time.Duration) time.Duration {
	if period == 0 {
		return -time.Millisecond
	}
	return max(period, time.Millisecond)
}

// tokenError explains an error of the token requests, whose responses have no message.
func tokenError(err error) error {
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
	default:
		return Translate(err)
	}
	return e
}
