package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Scheme is the way in which a sender signs its requests. All of them use HMAC-SHA256.
type Scheme string

// The schemes.
const (
	GitHub   Scheme = "github"
	Stripe   Scheme = "stripe"
	Shopify  Scheme = "shopify"
	Slack    Scheme = "slack"
	Standard Scheme = "standard" // of standardwebhooks.com, and Svix
	HMAC     Scheme = "hmac"     // of the body, in a header that the user names
	Unsigned Scheme = "none"
)

// SchemeNames returns the names of all schemes.
func SchemeNames() []string {
	return []string{"github", "stripe", "shopify", "slack", "standard", "hmac", "none"}
}

// Tolerance is how far a signed time may be from the clock. Stripe, Slack and Standard Webhooks all use it.
const Tolerance = 5 * time.Minute

const slackSignature = "X-Slack-Signature"

// The reasons for which a request is refused.
var (
	ErrUnsigned = errors.New("the signature is missing or malformed")
	ErrExpired  = errors.New("the time of the signature is more than five minutes from the receiver's")
	ErrForged   = errors.New("the signature does not match")
)

// Sender says how the requests to one hook are signed.
type Sender struct {
	Scheme Scheme
	Header string // for HMAC
}

// Key returns the key for a secret as the sender shows it.
func (s Sender) Key(secret string) ([]byte, error) {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(secret, prefix) }
	switch {
	case secret == "" || strings.ContainsAny(secret, "\r\n"):
		return nil, errors.New("it must be one line of text")
	case s.Scheme == Stripe && (hasPrefix("sk_") || hasPrefix("rk_") || hasPrefix("pk_")):
		return nil, errors.New("it is an API key, but the signing secret of an endpoint begins with whsec_")
	case s.Scheme != Standard:
		return []byte(secret), nil
	}
	encoded := strings.TrimPrefix(strings.TrimPrefix(secret, "v1,"), "whsec_")
	key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "="))
	if err != nil || len(key) == 0 {
		return nil, errors.New("a secret of Standard Webhooks is whsec_ followed by base64")
	}
	return key, nil
}

// UsualHeaders returns the headers without which a consumer could not tell the kind or the ID of an event.
func (s Sender) UsualHeaders() []string {
	return map[Scheme][]string{
		GitHub:   {"X-GitHub-Event", "X-GitHub-Delivery"},
		Shopify:  {"X-Shopify-Topic", "X-Shopify-Shop-Domain", "X-Shopify-Event-Id", "X-Shopify-Webhook-Id"},
		Standard: {"webhook-id", "svix-id"},
	}[s.Scheme]
}

// Claim is what the headers of a request say about its signature.
type Claim struct {
	prefix     string   // is signed before the body
	signatures [][]byte // one has to match
}

// ReadClaim fails if no body could make the request valid. It must not be called for the scheme Unsigned.
func (s Sender) ReadClaim(h http.Header, now time.Time) (c Claim, err error) {
	switch s.Scheme {
	case GitHub:
		c.add(h.Get("X-Hub-Signature-256"), "sha256=")
	case Shopify:
		c.add(h.Get("X-Shopify-Hmac-Sha256"), "")
	case HMAC:
		for part := range strings.SplitSeq(h.Get(s.Header), ",") {
			for _, label := range [...]string{"", "sha256=", "v1="} {
				c.add(strings.TrimSpace(part), label)
			}
		}
	case Slack:
		seconds := h.Get("X-Slack-Request-Timestamp")
		c.prefix = "v0:" + seconds + ":"
		c.add(h.Get(slackSignature), "v0=")
		err = checkTime(seconds, now)
	case Stripe:
		c, err = readStripeClaim(h.Get("Stripe-Signature"), now)
	case Standard:
		c, err = readStandardClaim(h, now)
	}
	if len(c.signatures) == 0 {
		return c, ErrUnsigned
	}
	return c, err
}

// readStripeClaim ignores other versions than v1, as Stripe asks.
func readStripeClaim(header string, now time.Time) (c Claim, err error) {
	seconds := ""
	for part := range strings.SplitSeq(header, ",") {
		part = strings.TrimSpace(part)
		if t, isTime := strings.CutPrefix(part, "t="); isTime {
			seconds = t
		}
		c.add(part, "v1=")
	}
	c.prefix = seconds + "."
	return c, checkTime(seconds, now)
}

func readStandardClaim(h http.Header, now time.Time) (c Claim, err error) {
	brand := "Webhook-"
	if h.Get("Webhook-Signature") == "" {
		brand = "Svix-"
	}
	id, seconds := h.Get(brand+"Id"), h.Get(brand+"Timestamp")
	if id == "" || strings.Contains(id, ".") { // a dot would let a part of the signed text pass for another
		return c, ErrUnsigned
	}
	c.prefix = id + "." + seconds + "."
	for part := range strings.FieldsSeq(h.Get(brand + "Signature")) {
		c.add(part, "v1,")
	}
	return c, checkTime(seconds, now)
}

// add keeps a text that is the label, followed by a signature in hexadecimal or base64.
func (c *Claim) add(text, label string) {
	encoded, hasLabel := strings.CutPrefix(text, label)
	decode := base64.StdEncoding.DecodeString
	if len(encoded) == hex.EncodedLen(sha256.Size) {
		decode = hex.DecodeString
	}
	if signature, err := decode(encoded); hasLabel && err == nil && len(signature) == sha256.Size {
		c.signatures = append(c.signatures, signature)
	}
}

func checkTime(seconds string, now time.Time) error {
	n, err := strconv.ParseUint(seconds, 10, 40)
	switch {
	case err != nil:
		return ErrUnsigned
	case now.Sub(time.Unix(int64(n), 0)).Abs() > Tolerance:
		return ErrExpired
	}
	return nil
}

// Verify returns nil if one of the keys has signed the request.
func (c Claim) Verify(keys [][]byte, body []byte) error {
	for _, key := range keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(c.prefix))
		mac.Write(body)
		expected := mac.Sum(nil)
		for _, signature := range c.signatures {
			if hmac.Equal(signature, expected) {
				return nil
			}
		}
	}
	return ErrForged
}

// Handshake recognizes a signed request with which the sender only tests the URL, and returns the JSON to
// answer it with.
func (s Sender) Handshake(h http.Header, body []byte) []byte {
	switch {
	case s.Scheme == Slack:
		return SlackChallenge(h, body)
	case s.Scheme == GitHub && h.Get("X-GitHub-Event") == "ping":
		return []byte("{}")
	}
	return nil
}
