package broker

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/wire"
)

// securityView returns this node's part of the security checks of `moldau cluster health`. The
// metadata log must be open.
//
// Its notes name the ways around the ACLs that anybody could have created before the cluster was
// secured. Nothing records who created them, and each can be intended, so they are no warnings. A
// note about the whole cluster has the same text on every node, so that it is shown once.
func (b *Broker) securityView() *wire.SecurityView {
	c := b.config.Authorization
	view := &wire.SecurityView{
		HasAuthorizer:   c.Enabled,
		DeniesByDefault: c.DeniesByDefault(),
		HasACLs:         b.cluster.Committed().ACLCount() > 0,
	}
	view.LacksProviderKeys = len(b.keySetWarnings()) > 0
	acceptsTokens := slices.ContainsFunc(b.config.Listeners, func(l config.Listener) bool {
		return b.passwordLogin(l.Name).Bearer
	})
	if acceptsTokens {
		view.GroupsClaim = &c.GroupsClaim
	}
	if im := b.currentImage(); im != nil && c.Enabled {
		view.Notes = slices.Concat(b.superUserTokenNotes(im), b.nodeUserNotes(im), b.accessConfigNotes(im))
	}
	return view
}

// superUserTokenNotes names the super users that own a delegation token which this node accepts.
func (b *Broker) superUserTokenNotes(im *metadata.Image) (notes []string) {
	nowMs := b.env.ClusterClock().Now().UnixMilli()
	counts := map[string]int64{} // by owner
	for t := range im.DelegationTokens() {
		isOfSuperUser := slices.Contains(b.config.Authorization.SuperUsers, t.Owner)
		if isOfSuperUser && t.ExpiryMs > nowMs && b.sasl.tokens.Key.HasSigned(t.ID, t.Digest) {
			counts[t.Owner]++
		}
	}
	for _, owner := range slices.Sorted(maps.Keys(counts)) {
		notes = append(notes, fmt.Sprintf("the super user %s owns %s, whose holder may do everything; "+
			"check 'moldau token list', and revoke a token that you do not know with: moldau token revoke ID",
			owner, humanize.Plural(counts[owner], "delegation token")))
	}
	return notes
}

// nodeUserNotes names the SCRAM users that have the principal of this node's certificate. A node that
// logs in with SASL is left out, because its user is meant to be stored.
func (b *Broker) nodeUserNotes(im *metadata.Image) (notes []string) {
	for _, s := range []config.Security{b.config.InterBrokerSecurity(), b.config.ControllerSecurity()} {
		if s.Protocol != config.SSL {
			continue
		}
		principal, _ := ownPrincipal(s, b.sasl.config, b.certs) // after an error, no user matches
		user := strings.TrimPrefix(principal, "User:")
		hasPassword := im.HasScramUser(user)
		if hasPassword {
			notes = append(notes, fmt.Sprintf("the SCRAM user %q has the name of a node's certificate, so its "+
				"password gives the permissions of that node; if you did not create it, run: "+
				"moldau user delete %[2]s", user, humanize.ShellWord(user)))
		}
	}
	return slices.Compact(notes)
}

// accessConfigNotes names the dynamic configs that override how clients reach this node and log in.
func (b *Broker) accessConfigNotes(im *metadata.Image) []string {
	keys := b.dynamic.AccessOverrides(im)
	if len(keys) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("dynamic configs of node %d decide who can log in or where clients connect: %s; "+
		"remove those that you did not set with: moldau config set broker %[1]d --delete-config KEY",
		b.config.NodeID, strings.Join(keys, ", "))}
}
