package sasl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/config"
)

// oauthTokenMax limits an OAUTHBEARER message. Tokens with many roles reach tens of kilobytes.
const oauthTokenMax = 128 << 10

// signatureAlgorithms are the accepted algorithms. The symmetric ones and "none" are not among them.
var signatureAlgorithms = []string{
	oidc.RS256, oidc.RS384, oidc.RS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.EdDSA,
}

// oauth implements OAUTHBEARER (RFC 7628) for signed JSON Web Tokens. Its exchange has one step and
// no state.
type oauth struct {
	config   config.OAuth
	clock    env.Clock
	verifier *oidc.IDTokenVerifier
}

func newOAuth(ctx context.Context, opt Options, c config.OAuth) (*oauth, error) {
	keys, err := loadKeySet(ctx, opt.Env, opt.Logger, c)
	if err != nil {
		return nil, err
	}
	// The verifier allows one audience and a fixed clock skew, so validate checks the claims.
	return &oauth{c, opt.Env.Clock, oidc.NewVerifier("", keys, &oidc.Config{
		SupportedSigningAlgs: signatureAlgorithms, SkipIssuerCheck: true, SkipClientIDCheck: true, SkipExpiryCheck: true,
	})}, nil
}

func (o *oauth) step(ctx context.Context, message []byte) (stepResult, error) {
	authorizationID, token, err := parseOAuthMessage(string(message))
	if err != nil {
		return stepResult{}, err
	}
	result, err := o.validate(ctx, token)
	switch {
	case err != nil:
		result.challenge, result.rejected = []byte(`{"status":"invalid_token"}`), err
	case authorizationID != "" && authorizationID != result.user:
		return result, errOtherIdentity
	default:
		result.done = true
	}
	return result, nil
}

// parseOAuthMessage parses the client's first message. It ignores extensions.
func parseOAuthMessage(message string) (authorizationID, token string, err error) {
	if len(message) > oauthTokenMax {
		return "", "", fmt.Errorf("the token is longer than %d bytes", oauthTokenMax)
	}
	header, pairs, _ := strings.Cut(message, ",\x01")
	pairs, terminated := strings.CutSuffix(pairs, "\x01\x01")
	authorizationID, named := strings.CutPrefix(header, "n,a=")
	if !named {
		authorizationID = ""
	}
	if terminated && (named || header == "n,") {
		for pair := range strings.SplitSeq(pairs, "\x01") {
			if scheme, token, _ := strings.Cut(pair, " "); strings.EqualFold(scheme, "auth=Bearer") {
				return strings.NewReplacer("=2C", ",", "=3D", "=").Replace(authorizationID), strings.TrimSpace(token), nil
			}
		}
	}
	return "", "", errors.New("malformed message: expected a bearer token as in RFC 7628")
}

// validate checks a token and returns its user and expiry. The errors are sent to the client and
// logged, so they quote only claims whose signature has been verified.
func (o *oauth) validate(ctx context.Context, raw string) (result stepResult, err error) {
	token, err := o.verifier.Verify(ctx, raw)
	if err != nil {
		return result, errors.New("the token is not a JWT that is signed with a key of the identity provider")
	}
	var claims map[string]json.RawMessage
	var notBefore float64 // Unix seconds
	if token.Claims(&claims) != nil || json.Unmarshal(claims[o.config.SubjectClaim], &result.user) != nil || strings.TrimSpace(result.user) == "" {
		return result, fmt.Errorf("the token has no %s claim", o.config.SubjectClaim)
	}
	now, skew := o.clock.Now(), o.config.ClockSkew
	accepted := func(audience string) bool { return slices.Contains(o.config.Audiences, audience) }
	switch nbf, ok := claims["nbf"]; {
	case o.config.Issuer != "" && token.Issuer != o.config.Issuer:
		return result, fmt.Errorf("the token's issuer %.200q is not sasl.oauthbearer.expected.issuer", token.Issuer)
	case len(o.config.Audiences) > 0 && !slices.ContainsFunc(token.Audience, accepted):
		return result, fmt.Errorf("the token's audience %.200q is not in sasl.oauthbearer.expected.audience", strings.Join(token.Audience, ","))
	case token.Expiry.IsZero():
		return result, errors.New("the token has no exp claim")
	case !token.Expiry.Add(skew).After(now):
		return result, fmt.Errorf("the token expired at %s", token.Expiry.UTC().Format(time.RFC3339))
	case ok && (json.Unmarshal(nbf, &notBefore) != nil || notBefore > float64(now.Add(skew).Unix())):
		return result, errors.New("the token is not valid yet")
	}
	if result.expiry = token.Expiry; !result.expiry.After(now) {
		result.expiry = result.expiry.Add(skew)
	}
	return result, nil
}
