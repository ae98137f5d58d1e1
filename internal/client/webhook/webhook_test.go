package webhook

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"
)

func headerOf(pairs ...string) http.Header {
	h := http.Header{}
	for i := 0; i < len(pairs); i += 2 {
		h.Set(pairs[i], pairs[i+1])
	}
	return h
}

// The vectors of GitHub, Slack and Standard Webhooks are those that they publish. Stripe and Shopify publish only
// the method, so theirs are computed with Python's hmac; that of Shopify and hmac is test case 2 of RFC 4231.
func TestSignatures(t *testing.T) {
	t.Parallel()
	const slackBody = "token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id=G8PSS9T3V&channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-collect&text=&response_url=https%3A%2F%2Fhooks.slack.com%2Fcommands%2FT1DC2JH3J%2F397700885554%2F96rGlfmibIGlgcZRskXaIFfN&trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c"
	const rfcBody, rfcHex, rfcBase64 = "what do ya want for nothing?", "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843", "W9zBRr9gdU5qBCQmCJV1x1oAPwidJzmDnexYuWTsOEM="
	standard := func(brand string) http.Header {
		return headerOf(brand+"-id", "msg_p5jXN8AQM9LWM0D4loKWxJek", brand+"-timestamp", "1614265330",
			brand+"-signature", "v1,"+rfcBase64+" v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=")
	}
	for _, c := range []struct {
		scheme       Scheme
		secret, body string
		signedAt     int64
		header       http.Header
	}{
		{GitHub, "It's a Secret to Everybody", "Hello, World!", 0,
			headerOf("X-Hub-Signature-256", "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17")},
		{Slack, "8f742231b10e8888abcd99yyyzzz85a5", slackBody, 1531420618, headerOf("X-Slack-Request-Timestamp", "1531420618",
			"X-Slack-Signature", "v0=a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503")},
		{Standard, "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", `{"test": 2432232314}`, 1614265330, standard("webhook")},
		{Standard, "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", `{"test": 2432232314}`, 1614265330, standard("svix")},
		{Stripe, "whsec_test", `{"id":"evt_1"}`, 1700000000,
			headerOf("Stripe-Signature", "t=1700000000,v1="+rfcHex+",v1=c89214b5b5da833daed6f0b8c5bb6bd58cea9022bd80ccc78230f3942d632925,v0="+rfcHex)},
		{Shopify, "Jefe", rfcBody, 0, headerOf("X-Shopify-Hmac-SHA256", rfcBase64)},
		{HMAC, "Jefe", rfcBody, 0, headerOf("X-Signature", rfcBase64)},
		{HMAC, "Jefe", rfcBody, 0, headerOf("X-Signature", "sha256="+strings.ToUpper(rfcHex))},
	} {
		sender := Sender{Scheme: c.scheme, Header: "X-Signature"}
		key, err := sender.Key(c.secret)
		if err != nil {
			t.Fatal(err)
		}
		expect := func(want error, h http.Header, body string, age time.Duration, keys ...[]byte) {
			t.Helper()
			claim, err := sender.ReadClaim(h, time.Unix(c.signedAt, 0).Add(age))
			if err == nil {
				err = claim.Verify(keys, []byte(body))
			}
			if !errors.Is(err, want) {
				t.Errorf("%s with %v, at the age of %v: got %v, want %v", c.scheme, h, age, err, want)
			}
		}
		other := []byte("other")
		expect(nil, c.header, c.body, Tolerance, other, key)
		expect(ErrForged, c.header, c.body+"\n", 0, key)
		expect(ErrForged, c.header, c.body, 0, other)
		expect(ErrForged, c.header, c.body, 0)
		for name, values := range c.header {
			for _, value := range []string{"", values[0][:3]} {
				h := c.header.Clone()
				h.Set(name, value)
				claim, err := sender.ReadClaim(h, time.Unix(c.signedAt, 0))
				if err == nil && claim.Verify([][]byte{key}, []byte(c.body)) == nil {
					t.Errorf("%s accepts %v", c.scheme, h)
				}
			}
		}
		if c.signedAt != 0 {
			expect(ErrExpired, c.header, c.body, Tolerance+time.Second, key)
			expect(ErrExpired, c.header, c.body, -Tolerance-time.Second, key)
		}
	}
	downgraded := headerOf("Stripe-Signature", "t=1700000000,v0=c89214b5b5da833daed6f0b8c5bb6bd58cea9022bd80ccc78230f3942d632925")
	if _, err := (Sender{Scheme: Stripe}).ReadClaim(downgraded, time.Unix(1700000000, 0)); !errors.Is(err, ErrUnsigned) {
		t.Errorf("a signature of version 0 gives %v", err)
	}
}

func TestUnusableSecrets(t *testing.T) {
	t.Parallel()
	for scheme, secret := range map[Scheme]string{Stripe: "sk_live_1", Standard: "whsec_", GitHub: "a\nb", Slack: ""} {
		if _, err := (Sender{Scheme: scheme}).Key(secret); err == nil {
			t.Errorf("%s takes %q", scheme, secret)
		}
	}
}

func TestKeyOfAForm(t *testing.T) {
	t.Parallel()
	shape, err := NewShape(".value.From", "" /* timestamp */, []string{"PAYPAL-AUTH-ALGO", "ce-partitionkey"})
	if err != nil {
		t.Fatal(err)
	}
	for _, body := range []string{"From=%2B49&Body=a+b", `{"From":"+49","q":"a=b"}`} {
		r, err := shape.Record(t.Context(), headerOf("Content-Type", "application/x-www-form-urlencoded"), []byte(body))
		if err != nil || string(r.Key) != "+49" || string(r.Value) != body {
			t.Errorf("%s gives %+v, %v", body, r, err)
		}
	}
}

func FuzzReadClaim(f *testing.F) {
	f.Add("t=1,v1=00", "1")
	f.Fuzz(func(t *testing.T, signature, seconds string) {
		h := headerOf("X-Slack-Request-Timestamp", seconds, "Webhook-Timestamp", seconds, "Webhook-Id", "1")
		for _, name := range []string{"X-Hub-Signature-256", "X-Shopify-Hmac-Sha256", slackSignature, "Stripe-Signature", "Webhook-Signature"} {
			h.Set(name, signature)
		}
		for _, scheme := range SchemeNames() {
			claim, _ := Sender{Scheme(scheme), slackSignature}.ReadClaim(h, time.Unix(1, 0))
			if claim.Verify([][]byte{[]byte("key")}, nil /* body */) == nil {
				t.Errorf("%s accepts %v", scheme, h)
			}
		}
	})
}
