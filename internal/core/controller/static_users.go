package controller

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/sha512"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Each node tells the controller the names of the SASL users in its static config: a broker in its
// registration, and a dedicated controller in a UserDeclaration. The controller can then refuse a
// change that would leave one of their passwords valid. There is one setting per user, whose value
// is the quoted name.
const (
	yieldingUserSetting    = "static.user"       // a stored SCRAM user of that name takes its place
	independentUserSetting = "static.plain.user" // its PLAIN password stays valid beside a stored one
)

// userSettings returns the settings that describe the users in a node's static config.
func userSettings(users []config.StaticUser, static map[string]string) (settings []staterecord.Setting) {
	for _, user := range users {
		name := independentUserSetting
		if user.YieldsToStored {
			name = yieldingUserSetting
		}
		settings = append(settings, staterecord.Setting{Name: name, Value: strconv.Quote(user.Name)})
	}
	if static[config.InitialUsersKey] != "" {
		settings = append(settings, staterecord.Setting{Name: config.InitialUsersKey, Value: config.Hidden})
	}
	return settings
}

// appendUserSettings appends the lines that describe the broker's users to wire.SettingsTag, the tagged
// field of its registration.
func appendUserSettings(lines []byte, r Registration) []byte {
	for _, s := range userSettings(r.StaticUsers, r.Static) {
		lines = fmt.Appendf(lines, "%s=%s\n", s.Name, s.Value)
	}
	return lines
}

// nodeSetting is a setting in the static config of a node.
type nodeSetting struct {
	staterecord.Setting
	node ident.BrokerID
}

// nodeSettings returns the settings of the active controller, of the registered brokers and of the
// dedicated controllers. A controller that has left the quorum no longer counts.
func nodeSettings(im *metadata.Image, env Env) (all []nodeSetting) {
	add := func(node ident.BrokerID, settings []staterecord.Setting) {
		for _, s := range settings {
			all = append(all, nodeSetting{s, node})
		}
	}
	add(env.Config.NodeID, userSettings(env.StaticUsers, env.Static))
	for b := range im.Brokers() {
		add(b.ID, b.Settings)
	}
	for _, node := range env.QuorumReplicas {
		add(node, declaredSettings(im, node))
	}
	return all
}

// hasInitialUsers reports whether any node sets moldau.sasl.initial.users, the SCRAM users that the
// active controller creates in a cluster without any. To be safe, it counts brokers that are not
// voters too.
func hasInitialUsers(im *metadata.Image, env Env) bool {
	isInitialUsers := func(s nodeSetting) bool { return s.Name == config.InitialUsersKey }
	return slices.ContainsFunc(nodeSettings(im, env), isInitialUsers)
}

// staticUsers holds, by name, every definition of a user in the static config of some node.
type staticUsers map[string][]staticUser

type staticUser struct {
	node           ident.BrokerID // whose static config has the user
	yieldsToStored bool           // a credential in the metadata takes the place of this one
}

func findStaticUsers(im *metadata.Image, env Env) staticUsers {
	users := staticUsers{}
	for _, s := range nodeSettings(im, env) {
		name, err := strconv.Unquote(s.Value)
		if err == nil && (s.Name == yieldingUserSetting || s.Name == independentUserSetting) {
			users[name] = append(users[name], staticUser{s.node, s.Name == yieldingUserSetting})
		}
	}
	return users
}

func (s staticUsers) has(name string) bool { return len(s[name]) > 0 }

// nodeLoginAdvice precedes the advice to edit a static config. The other nodes would refuse a node
// that restarts with a new password for its own login.
const nodeLoginAdvice = "if nodes log in as this user, switch them to a second user first " +
	"(see docs/secure/sasl/nodes.md)"

func (s staticUsers) checkDeletion(name string) *apiError {
	if !s.has(name) {
		return nil
	}
	return apiErrorf(errcode.PolicyViolation, "the user %.100q could still log in, because the JAAS "+
		"configuration of node %d has a password for it; %s; otherwise remove it there and restart the node first",
		name, s[name][0].node, nodeLoginAdvice)
}

// checkNewPassword returns an error if a static password would contradict a user's new one. A node
// confirms a user if the new password equals its static one. replaces means that the user has a
// stored credential already.
//
// A stored user takes the place of a yielding one on all nodes, so one node's confirmation is enough.
// A PLAIN list stays in force, and a node can confirm only its own. A first SCRAM credential for a
// user of such a list revokes nothing, and so is allowed.
func (s staticUsers) checkNewPassword(name string, replaces bool, env Env) *apiError {
	isConfirmed := slices.Contains(env.ConfirmedUsers, name)
	for _, user := range s[name] {
		staysInForce := replaces && !user.yieldsToStored // the old PLAIN password would remain valid
		var remedy string
		switch {
		case staysInForce && (!isConfirmed || user.node != env.ConfirmedBy):
			remedy = "remove it from the PLAIN users of every node and restart those nodes first"
		case user.yieldsToStored && !isConfirmed:
			remedy = "change or remove it there and restart the node first, then send this request to that node"
		default:
			continue
		}
		return apiErrorf(errcode.PolicyViolation, "the JAAS configuration of node %d has a password for the user "+
			"%.100q; %s; otherwise %s", user.node, name, nodeLoginAdvice, remedy)
	}
	return nil
}

// ConfirmStaticPasswords returns the users to whom req gives the password that they have in static.
// A user may be listed there several times, for example once per listener, and all its entries must
// match. It derives keys for each static user that req names, so it should not run on the
// quorum's goroutine.
func ConfirmStaticPasswords(req *kmsg.AlterUserSCRAMCredentialsRequest, static []config.StaticUser) []string {
	const mechanisms = 2
	upsertions := map[string][]kmsg.AlterUserSCRAMCredentialsRequestUpsertion{}
	for _, u := range req.Upsertions {
		if len(upsertions[u.Name]) < mechanisms { // the controller rejects a user with more
			upsertions[u.Name] = append(upsertions[u.Name], u)
		}
	}
	matchesAll := map[string]bool{}
	for _, user := range static {
		for _, u := range upsertions[user.Name] {
			if matches, seen := matchesAll[user.Name]; matches || !seen {
				matchesAll[user.Name] = setsPassword(u, user.Password)
			}
		}
	}
	var confirmed []string
	for _, u := range req.Upsertions {
		if matchesAll[u.Name] {
			confirmed = append(confirmed, u.Name)
		}
	}
	return confirmed
}

func setsPassword(u kmsg.AlterUserSCRAMCredentialsRequestUpsertion, password string) bool {
	if _, invalid := newCredential(u); invalid != nil {
		return false
	}
	newHash := sha256.New
	if u.Mechanism == staterecord.ScramSHA512 {
		newHash = sha512.New
	}
	salted, err := pbkdf2.Key(newHash, password, u.Salt, int(u.Iterations), newHash().Size())
	return err == nil && hmac.Equal(salted, u.SaltedPassword)
}
