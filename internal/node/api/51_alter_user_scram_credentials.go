package api

// AlterUserScramCredentials (key 51), version 0
//
// Behaviour: Sets and deletes SCRAM credentials (KIP-554). A request may name each user once. A new
// password applies to new logins and re-authentications; it closes no connection.
// Differs from Apache: With wire.AllMechanismsTag, a request changes all of a user's mechanisms at once.
// Deleting a user's last credential closes the connections that have logged in
// with its password, and revokes the delegation tokens that it owns.
// A user name and a salt have at most 1,024 bytes. If a node's static config
// has a password for the user too, a change to any other password and a deletion fail with
// POLICY_VIOLATION, because that password would stay valid. The controller knows the static users
// only of registered brokers and of nodes in the quorum. Any other node refuses the password in its
// static config once the user's SCRAM credentials have had that password and were changed or
// deleted.

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func alterUserScramCredentials(h *Handlers, c *server.Call, req *kmsg.AlterUserSCRAMCredentialsRequest) server.Pending {
	if !h.authorizeCluster(c, access.Alter) {
		return respondNow(errorResponse(req, errcode.ClusterAuthorizationFailed,
			"ALTER permission on the cluster is required"), c.Version)
	}
	env := h.controllerEnv()
	env.QuorumReplicas = h.Metadata.Replicas() // the voters and observers of the metadata quorum
	env.StaticUsers = h.Config.StaticUsers
	// The node that forwarded the request has listed the users whose new password is the one in its
	// static config. The controller cannot compare the passwords itself.
	env.ConfirmedUsers = c.ForwarderConfirmedUsers
	env.ConfirmedBy = c.ForwarderID
	return changeMetadata(h, c,
		func(head *metadata.Image) (*kmsg.AlterUserSCRAMCredentialsResponse, []staterecord.Record) {
			return controller.AlterUserScramCredentials(head, req, env)
		})
}

// confirmStaticPasswords returns the users whose password req sets to the one in this node's static
// config. The receiving node checks that, because the controller may not have those passwords.
func (h *Handlers) confirmStaticPasswords(c *server.Call, req *kmsg.AlterUserSCRAMCredentialsRequest) []string {
	if len(h.Config.StaticUsers) == 0 || !h.isAuthorized(c, access.Alter, access.Cluster, access.ClusterName) {
		return nil
	}
	return controller.ConfirmStaticPasswords(req, h.Config.StaticUsers)
}

// failCredentialChanges returns one result with the error for each user of req.
func failCredentialChanges(
	req *kmsg.AlterUserSCRAMCredentialsRequest, code int16, message *string,
) (results []kmsg.AlterUserSCRAMCredentialsResponseResult) {
	users := map[string]bool{}
	for _, d := range req.Deletions {
		users[d.Name] = true
	}
	for _, u := range req.Upsertions {
		users[u.Name] = true
	}
	for _, user := range slices.Sorted(maps.Keys(users)) {
		results = append(results, kmsg.AlterUserSCRAMCredentialsResponseResult{
			User:         user,
			ErrorCode:    code,
			ErrorMessage: message,
		})
	}
	return results
}
