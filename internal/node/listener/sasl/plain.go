package sasl

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// plain implements PLAIN (RFC 4616). Its exchange has one step and no state. A user is static, with
// a password in the node's config, or stored, with a SCRAM credential in the cluster metadata. If
// the mechanism admits stored users, one replaces a static user of the same name. The restrictions
// on the static password then no longer apply.
type plain struct {
	opt    Options
	config config.SASLMechanism
	from   caller
	// scramIDs are the mechanisms whose stored credentials count: those that the listener enables,
	// or both if it enables neither. A password must match all that count. An operator who changes
	// it easily overlooks the credential of a mechanism that is not enabled, which would then lock
	// the user out.
	scramIDs []int8
}

func newPlain(opt Options, c config.SASLMechanism, from caller) *plain {
	p := &plain{opt: opt, config: c, from: from}
	for _, m := range opt.Mechanisms {
		if m.Name == config.ScramSHA256 || m.Name == config.ScramSHA512 {
			p.scramIDs = append(p.scramIDs, scramID(m.Name))
		}
	}
	if p.scramIDs == nil {
		p.scramIDs = []int8{staterecord.ScramSHA256, staterecord.ScramSHA512}
	}
	slices.Sort(p.scramIDs) // the cheaper hash comes first
	return p
}

func (p *plain) step(ctx context.Context, token []byte) (stepResult, error) {
	fields := strings.SplitN(string(token), "\x00", 4)
	if len(fields) != 3 || fields[1] == "" || fields[2] == "" {
		return stepResult{}, errors.New("malformed message: expected an authorization ID, a username and a password")
	}
	authorizationID := fields[0]
	result := stepResult{user: fields[1]}
	if err := p.verify(ctx, fields[2], &result); err != nil {
		return result, err
	}
	if authorizationID != "" && authorizationID != result.user {
		return result, errOtherIdentity
	}
	result.done = true
	return result, nil
}

// verify checks the password of result.user, and sets the fields of result that depend on its source.
func (p *plain) verify(ctx context.Context, password string, result *stepResult) error {
	user := result.user
	want, isStatic := p.config.Users[user]
	// Comparing hashes hides the length of want.
	a := sha256.Sum256([]byte(password))
	b := sha256.Sum256([]byte(want))
	matchesStatic := subtle.ConstantTimeCompare(a[:], b[:]) == 1 && isStatic
	if !matchesStatic && !p.config.StoredUsers { // the mechanism admits no stored users
		return errBadCredentials
	}
	// NodeUser is the login with which this node connects to others. Only a client that has the
	// client ID of a node may use its static password.
	isNodeLogin := user == p.config.NodeUser
	mayUseStatic := !isNodeLogin || p.from.claimsToBeNode
	im := p.opt.CurrentImage() // nil while the node starts
	if im == nil && matchesStatic && mayUseStatic {
		result.isNodeLogin = isNodeLogin
		// The session repeats the check once the metadata is current. A password is revoked if a
		// stored user of that name once had it and no longer has it.
		result.confirm = func(im *metadata.Image) bool {
			return matchesAll(p.storedCredentials(im, user), password) && !IsRevoked(im, user, password)
		}
		return nil
	}
	if im == nil {
		im = p.opt.Image(ctx) // waits for the metadata, for a limited time
	}
	if im == nil && isStatic && mayUseStatic { // it is most likely a node with a wrong password, which should say so
		return errBadCredentials
	}
	if im == nil {
		return errNotReady
	}
	stored := p.storedCredentials(im, user)
	switch {
	case len(stored) > 0 || !matchesStatic:
		result.isStored = true
		return p.verifyStored(ctx, stored, user, password)
	case IsRevoked(im, user, password):
		return errBadCredentials
	case !mayUseStatic:
		return errOnlyForNodes
	}
	result.isNodeLogin = isNodeLogin
	return nil
}

// verifyStored derives a key for unknown users too, so that they do not fail faster.
func (p *plain) verifyStored(ctx context.Context, stored []*staterecord.ScramCredential, user, password string) error {
	hasCredentials := len(stored) > 0
	if !hasCredentials {
		decoy := &staterecord.ScramCredential{
			Mechanism:  p.scramIDs[0],
			Salt:       make([]byte, saltBytes),
			Iterations: iterations,
		}
		stored = append(stored, decoy)
	}
	isRight := false
	check := func() { isRight = matchesAll(stored, password) }
	// Derive limits how many derivations run at once, and favors the clients that RecordLogin has
	// reported. It fails only if ctx ends.
	err := p.opt.Prelogin.Derive(ctx, p.from.origin, user, check)
	// Without stored credentials, a client that gives up has failed too. A right static password
	// would not have waited, so the client has learned that its guess is wrong.
	if err != nil && hasCredentials {
		return errNotReady
	}
	if !isRight {
		return errBadCredentials
	}
	p.opt.Prelogin.RecordLogin(p.from.origin, user)
	return nil
}

func (p *plain) storedCredentials(im *metadata.Image, user string) (stored []*staterecord.ScramCredential) {
	if !p.config.StoredUsers {
		return nil
	}
	for _, id := range p.scramIDs {
		if c := im.ScramCredential(user, id); c != nil {
			stored = append(stored, c)
		}
	}
	return stored
}

// matchesAll reports whether every credential has the password. If one were enough, changing the
// password for one mechanism would leave the old one valid for PLAIN.
func matchesAll(credentials []*staterecord.ScramCredential, password string) bool {
	return !slices.ContainsFunc(credentials, func(c *staterecord.ScramCredential) bool {
		return !HasPassword(c, password)
	})
}
