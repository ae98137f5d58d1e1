package api

// DescribeUserScramCredentials (key 50), version 0
//
// Behaviour: Returns the mechanisms and iteration counts of the named users, or of all users if the
// request names none. It never returns keys. Users of the static config are not listed.
// Differs from Apache: With a private tagged field, a client that has ALTER permission on the cluster
// can learn whether a credential has a given password. That is audited, and wrong guesses are throttled.

import (
	"crypto/hmac"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

func describeUserScramCredentials(
	h *Handlers, c *server.Call, req *kmsg.DescribeUserSCRAMCredentialsRequest,
) kmsg.Response {
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	if !h.authorizeCluster(c, access.Describe) {
		resp.ErrorCode = int16(errcode.ClusterAuthorizationFailed)
		resp.ErrorMessage = messagef("DESCRIBE permission on the cluster is required")
		for range req.Users { // Kafka omits the names too
			resp.Results = append(resp.Results, kmsg.DescribeUserSCRAMCredentialsResponseResult{
				ErrorCode:    resp.ErrorCode,
				ErrorMessage: resp.ErrorMessage,
			})
		}
		return resp
	}
	im := h.Metadata.Committed()
	var users []string
	counts := make(map[string]int)
	for _, u := range req.Users {
		counts[u.Name]++
		if counts[u.Name] == 1 {
			users = append(users, u.Name)
		}
	}
	if len(req.Users) == 0 {
		for credential := range im.ScramCredentials() {
			// The credentials of one user are adjacent.
			if len(users) == 0 || users[len(users)-1] != credential.User {
				users = append(users, credential.User)
			}
		}
	}
	for _, user := range users {
		r := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: user}
		for _, mechanism := range []int8{schema.ScramSHA256, schema.ScramSHA512} {
			if credential := im.ScramCredential(user, mechanism); credential != nil && counts[user] <= 1 {
				r.CredentialInfos = append(r.CredentialInfos,
					kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{
						Mechanism:  mechanism,
						Iterations: credential.Iterations,
					})
			}
		}
		if counts[user] > 1 {
			r.ErrorCode = int16(errcode.DuplicateResource)
			r.ErrorMessage = messagef("duplicate user %.100q in the request", user)
		} else if len(r.CredentialInfos) == 0 {
			r.ErrorCode = int16(errcode.ResourceNotFound)
			r.ErrorMessage = messagef("the user %.100q has no SCRAM credentials", user)
		}
		resp.Results = append(resp.Results, r)
	}
	// This private tagged field asks whether a credential has a given password.
	question := wire.TaggedField(&req.UnknownTags, wire.ComparePasswordTag)
	if question != nil && h.isAuthorizedOnCluster(c, access.Alter) {
		if answer, err := h.comparePassword(c, im, question); err == nil { // a malformed field is ignored
			resp.UnknownTags.Set(wire.ComparePasswordTag, answer)
		}
	}
	return resp
}

// comparePassword answers the question in the field wire.ComparePasswordTag. The client could replace the
// password, but could not learn it that way, so a comparison is limited and audited like a login.
func (h *Handlers) comparePassword(c *server.Call, im *metadata.Image, encoded []byte) ([]byte, error) {
	var question wire.PasswordQuestion
	if err := json.Unmarshal(encoded, &question); err != nil {
		return nil, err
	}
	stored := im.ScramCredential(question.User, question.Mechanism)
	if stored == nil {
		return json.Marshal(wire.PasswordAnswer{})
	}
	answer := wire.PasswordAnswer{Salt: stored.Salt, Iterations: stored.Iterations}
	// The client first asks without a key, for the salt and the iterations. From these and the
	// password it derives the stored key (RFC 5802) of its second question.
	if len(question.StoredKey) == 0 {
		return json.Marshal(answer)
	}
	now := h.Env.Clock.Now()
	answer.Matches, answer.IsThrottled = h.guessThrottle.compare(now, stored.StoredKey, question.StoredKey)
	mechanism := schema.ScramMechanismName(question.Mechanism)
	switch {
	case answer.IsThrottled:
	case answer.Matches:
		h.auditRequest(c, access.User.String(), question.User, "compare the %s password, which matches", mechanism)
	default:
		// A wrong guess is audited as a failed login of the credential's owner from the caller's
		// host.
		owner := auditClient(c)
		owner.Principal = "User:" + question.User
		h.Audit.LoginFailed(owner, mechanism, fmt.Errorf("%s has compared a wrong password", c.Principal))
	}
	return json.Marshal(answer)
}

// A guessThrottle limits the wrong guesses of all clients of a node together.
type guessThrottle struct {
	mu struct {
		sync.Mutex
		pausedUntil time.Time
	}
}

// compare refuses right and wrong keys alike for wire.PasswordPause after a wrong one.
func (g *guessThrottle) compare(now time.Time, stored, guessed []byte) (matches, isThrottled bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Before(g.mu.pausedUntil) {
		return false, true
	}
	matches = hmac.Equal(stored, guessed)
	if !matches {
		g.mu.pausedUntil = now.Add(wire.PasswordPause)
	}
	return matches, false
}
