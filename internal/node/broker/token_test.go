package broker

import (
	"encoding/base64"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
)

func tokenConfigs() []string {
	return saslConfigs("delegation.token.secret.key=key", "delegation.token.expiry.time.ms=20000",
		"delegation.token.expiry.check.interval.ms=1000")
}

func tokenLogin(token *kmsg.CreateDelegationTokenResponse) sasl.Mechanism {
	password := base64.StdEncoding.EncodeToString(token.HMAC)
	return scram.Auth{User: token.TokenID, Pass: password, IsToken: true}.AsSha512Mechanism()
}

// createToken returns a new token of owner once all nodes have it.
func (c *testCluster) createToken(conn *rawConn, owner string) *kmsg.CreateDelegationTokenResponse {
	c.t.Helper()
	token := mustRequest[*kmsg.CreateDelegationTokenResponse](conn, &kmsg.CreateDelegationTokenRequest{
		Version:            3,
		OwnerPrincipalType: new("User"),
		OwnerPrincipalName: &owner,
	})
	if token.ErrorCode != 0 {
		c.t.Fatal(errcode.Code(token.ErrorCode))
	}
	c.awaitImages("the token exists", func(im *metadata.Image) bool { return im.DelegationToken(token.TokenID) != nil })
	return token
}

func TestTokenSessionEndsWithTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, tokenConfigs()...)
		other := c.otherThan(c.controller())
		admin := c.connect(other[0]).mustLogin(scramLogin("admin", "admin-secret"))
		for _, owner := range []string{"admin", "node"} {
			for _, periodMs := range []int64{-1, 1000} {
				token := c.createToken(admin, owner)
				conn := c.connect(other[1]).mustLogin(tokenLogin(token))
				if !conn.isServed() {
					t.Fatal("the token's session is not served")
				}
				mustRequest[kmsg.Response](admin,
					&kmsg.ExpireDelegationTokenRequest{Version: 2, HMAC: token.HMAC, ExpiryPeriodMillis: periodMs})
				c.awaitImages("the token is gone", func(im *metadata.Image) bool { return im.DelegationTokenCount() == 0 })
				if conn.isServed() {
					t.Errorf("a session of %s has outlasted an expiry in %d ms", owner, periodMs)
				}
				c.expectLogin(other[1], tokenLogin(token), false)
			}
		}
	})
}

func TestTokenCannotManageTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, tokenConfigs()...)
		via := c.otherThan(c.controller())[0]
		token := c.createToken(c.connect(via).mustLogin(scramLogin("admin", "admin-secret")), "admin")
		c.expectLogin(via, scramLogin(token.TokenID, base64.StdEncoding.EncodeToString(token.HMAC)), false)
		c.expectLogin(via, tokenLogin(&kmsg.CreateDelegationTokenResponse{TokenID: token.TokenID, HMAC: []byte{1}}), false)
		conn := c.connect(via)
		if lifetime, err := conn.login(1, tokenLogin(token)); err != nil || lifetime <= 0 || lifetime > 20*time.Second {
			t.Fatalf("a session of %v, %v", lifetime, err)
		}
		for _, code := range []int16{
			mustRequest[*kmsg.CreateDelegationTokenResponse](conn, &kmsg.CreateDelegationTokenRequest{}).ErrorCode,
			mustRequest[*kmsg.DescribeDelegationTokenResponse](conn, &kmsg.DescribeDelegationTokenRequest{}).ErrorCode,
			mustRequest[*kmsg.RenewDelegationTokenResponse](conn,
				&kmsg.RenewDelegationTokenRequest{HMAC: token.HMAC}).ErrorCode,
			mustRequest[*kmsg.ExpireDelegationTokenResponse](conn,
				&kmsg.ExpireDelegationTokenRequest{HMAC: token.HMAC, ExpiryPeriodMillis: 1 << 40}).ErrorCode,
		} {
			if errcode.Code(code) != errcode.DelegationTokenRequestNotAllowed {
				t.Errorf("got %v", errcode.Code(code))
			}
		}
	})
}

func TestBrokerWithAnotherTokenKeyReportsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, tokenConfigs()...)
		other := c.otherThan(c.controller())
		token := c.createToken(c.connect(other[0]).mustLogin(scramLogin("admin", "admin-secret")), "admin")
		c.node(other[1]).config = append(c.node(other[1]).config, "delegation.token.secret.key=other")
		for _, id := range other {
			c.stop(id)
			c.start(id)
		}
		c.expectLogin(other[0], tokenLogin(token), true)
		namesKey := func(text string) bool { return strings.Contains(text, "delegation.token.secret.key") }
		if _, err := c.connect(other[1]).login(1, tokenLogin(token)); err == nil || !namesKey(err.Error()) {
			t.Errorf("the login has ended with %v", err)
		}
		if warnings := c.broker(other[1]).warnings(); !slices.ContainsFunc(warnings, namesKey) {
			t.Errorf("the warnings are %q", warnings)
		}
	})
}
