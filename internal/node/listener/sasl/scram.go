package sasl

import (
	"bytes"
	"context"
	"crypto/subtle"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/xdg-go/scram"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// The parameters of the credentials that the broker derives itself. They equal those of
// `moldau user`, so that static users look like the others.
const (
	saltBytes  = 24
	iterations = 4096
)

// scramTokenMax limits a SCRAM message, which is a few hundred bytes long.
const scramTokenMax = 8 << 10

// scramMechanism implements SCRAM-SHA-256 or SCRAM-SHA-512 (RFC 5802) without channel binding. A
// user is either static, with a password in the node's config, or stored, with a credential in the
// cluster metadata. A stored user replaces a static one of the same name.
type scramMechanism struct {
	opt       Options
	id        int8
	passwords map[string]string        // of the static users
	static    map[string]*scram.Client // by user; each caches the keys that it has derived
	nodeUser  string                   // the static user that only nodes may log in as
	tokenKeys tokenKeys                // caches the keys of delegation tokens, which are slow to derive
}

func newScram(opt Options, c config.SASLMechanism) *scramMechanism {
	m := &scramMechanism{
		opt:       opt,
		id:        scramID(c.Name),
		passwords: c.Users,
		static:    map[string]*scram.Client{},
		nodeUser:  c.NodeUser,
	}
	for user, password := range c.Users {
		m.static[user] = newKeyDeriver(m.id, user, password)
	}
	return m
}

func scramID(mechanism string) int8 {
	if mechanism == config.ScramSHA512 {
		return staterecord.ScramSHA512
	}
	return staterecord.ScramSHA256
}

func hashOf(mechanism int8) scram.HashGeneratorFcn {
	if mechanism == staterecord.ScramSHA512 {
		return scram.SHA512
	}
	return scram.SHA256
}

// newKeyDeriver returns a client for deriving keys. Like Kafka, it does not normalize the password.
func newKeyDeriver(mechanism int8, user, password string) *scram.Client {
	client, _ := hashOf(mechanism).NewClientUnprepped(user, password, "" /* authzID */) // it cannot fail
	return client
}

func deriveCredential(
	mechanism int8, user, password string, salt []byte, iterations int32,
) (*staterecord.ScramCredential, error) {
	keys, err := newKeyDeriver(mechanism, user, password).GetStoredCredentialsWithError(scram.KeyFactors{
		Salt:  string(salt),
		Iters: int(iterations),
	})
	return &staterecord.ScramCredential{
		User:       user,
		Mechanism:  mechanism,
		Salt:       salt,
		StoredKey:  keys.StoredKey,
		ServerKey:  keys.ServerKey,
		Iterations: iterations,
	}, err
}

// HasPassword reports whether c was derived from password.
func HasPassword(c *staterecord.ScramCredential, password string) bool {
	derived, err := deriveCredential(c.Mechanism, c.User, password, c.Salt, c.Iterations)
	return err == nil && subtle.ConstantTimeCompare(derived.StoredKey, c.StoredKey) == 1
}

// NewCredentials returns the credentials of both SCRAM mechanisms for passwords by user name. random
// provides the salts.
func NewCredentials(
	passwords map[string]string, random func([]byte),
) (credentials []*staterecord.ScramCredential, err error) {
	for _, user := range slices.Sorted(maps.Keys(passwords)) {
		for _, mechanism := range []int8{staterecord.ScramSHA256, staterecord.ScramSHA512} {
			salt := make([]byte, saltBytes)
			random(salt)
			c, err := deriveCredential(mechanism, user, passwords[user], salt, iterations)
			if err != nil {
				return nil, err
			}
			credentials = append(credentials, c)
		}
	}
	return credentials, nil
}

// lookUp returns the credential of a user. For an unknown user it returns one without keys, which no
// proof matches.
func (e *scramExchange) lookUp(ctx context.Context, user string) (scram.StoredCredentials, error) {
	m := e.m
	im := m.opt.CurrentImage() // nil while the node starts
	static := m.static[user]
	// The nodes must log in to each other before they have metadata, so static users do not wait
	// for it. A client without a node's client ID may log in as the nodes' user only with a stored
	// credential, so it does wait.
	needsMetadata := static == nil || (user == m.nodeUser && !e.from.claimsToBeNode)
	if im == nil && needsMetadata {
		im = m.opt.Image(ctx) // waits for the metadata, for a limited time
	}
	if im == nil && needsMetadata {
		return scram.StoredCredentials{}, errNotReady
	}
	// derivedFactors computes a salt from the name and the cluster ID. A shape is an iteration
	// count and a salt length, and decoyShape picks one that known users have, to hide that a user
	// is unknown.
	isStored := im != nil && im.ScramCredential(user, m.id) != nil
	if static != nil && !isStored {
		return static.GetStoredCredentialsWithError(m.derivedFactors(user, defaultShape()))
	}
	decoy := m.derivedFactors(user, m.decoyShape(im, user)) // also for a known user, to take the same time
	c := im.ScramCredential(user, m.id)
	if c == nil {
		return scram.StoredCredentials{KeyFactors: decoy}, nil
	}
	e.stored = c
	return scram.StoredCredentials{
		KeyFactors: scram.KeyFactors{Salt: string(c.Salt), Iters: int(c.Iterations)},
		StoredKey:  c.StoredKey,
		ServerKey:  c.ServerKey,
	}, nil
}

func (m *scramMechanism) begin(from caller) exchange { return &scramExchange{m: m, from: from} }

type scramExchange struct {
	m            *scramMechanism
	from         caller
	conversation *scram.ServerConversation    // nil before the first step
	nonce        string                       // the attribute "r=..." of the server's first message
	stored       *staterecord.ScramCredential // nil unless the exchange uses a stored credential
	usesToken    bool                         // the user name is the ID of a delegation token
}

// isValidIn reports whether the credential that the client has proved is the user's credential in im.
// A client can delay its proof for as long as it likes during a re-authentication.
func (e *scramExchange) isValidIn(im *metadata.Image) bool {
	user := e.conversation.Username()
	c := im.ScramCredential(user, e.m.id)
	switch {
	case e.stored != nil:
		return c != nil && bytes.Equal(c.StoredKey, e.stored.StoredKey)
	case c == nil:
		return !IsRevoked(im, user, e.m.passwords[user]) // revoked: a stored user once had the password
	}
	return HasPassword(c, e.m.passwords[user])
}

func (e *scramExchange) step(ctx context.Context, token []byte) (stepResult, error) {
	switch {
	case len(token) > scramTokenMax:
		return stepResult{}, errors.New("malformed message: too long")
	case e.conversation == nil:
		return e.first(ctx, string(token))
	}
	challenge, err := e.conversation.Step(string(token))
	result := stepResult{user: e.conversation.Username()}
	switch id := e.conversation.AuthzID(); {
	case !strings.Contains(string(token), ","+e.nonce+","): // Kafka is as strict
		return result, errors.New("the client did not repeat the server's nonce; " +
			"librdkafka before 2.6.1 has this bug, so upgrade it or use PLAIN")
	case err != nil || !e.conversation.Valid():
		return result, errBadCredentials
	case id != "" && id != result.user:
		return result, errOtherIdentity
	case e.usesToken:
		return e.m.tokenLogin(e.conversation.Username(), challenge)
	}
	if im := e.m.opt.CurrentImage(); im == nil {
		result.confirm = e.isValidIn // the session calls it once the metadata is current
	} else if !e.isValidIn(im) {
		return result, errBadCredentials
	}
	result.isStored = e.stored != nil
	result.isNodeLogin = e.stored == nil && result.user == e.m.nodeUser
	if result.isNodeLogin && !e.from.claimsToBeNode {
		return result, errOnlyForNodes
	}
	result.challenge, result.done = []byte(challenge), true
	return result, nil
}

func (e *scramExchange) first(ctx context.Context, message string) (stepResult, error) {
	e.usesToken = hasTokenExtension(message)
	if e.usesToken && e.m.opt.TokenKey == "" {
		return stepResult{}, errTokensDisabled
	}
	lookUp := func(user string) (scram.StoredCredentials, error) {
		if e.usesToken {
			return e.m.lookUpToken(ctx, user)
		}
		return e.lookUp(ctx, user)
	}
	server, err := hashOf(e.m.id).NewServer(lookUp)
	if err != nil {
		return stepResult{}, err
	}
	e.conversation = server.NewConversation()
	challenge, err := e.conversation.Step(message)
	isFromLookUp := errors.Is(err, errNotReady) || errors.Is(err, errOtherTokenKey)
	if err != nil && !isFromLookUp { // the library's error quotes the message
		err = errors.New("malformed message: expected a client-first message without channel binding, with = and , " +
			"escaped in the username")
	}
	e.nonce, _, _ = strings.Cut(challenge, ",")
	return stepResult{challenge: []byte(challenge), user: e.conversation.Username()}, err
}
