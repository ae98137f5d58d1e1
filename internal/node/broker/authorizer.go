package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/listener/audit"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// aclAuthorizer decides actions from the committed ACLs.
//
// A starting node may have missed the creation of an ACL that denies, or the deletion of one that
// allows. It therefore authorizes only super users until it has caught up with the active
// controller. The nodes are super users, so they can form the quorum meanwhile (docs/internals/security.md).
type aclAuthorizer struct {
	policy   access.Policy
	metadata *cluster.Metadata
	loaded   atomic.Bool
	cache    atomic.Pointer[decisionCache] // replaced when the ACLs change
}

// Authorize implements access.Authorizer.
func (aa *aclAuthorizer) Authorize(a access.Action) access.Decision {
	if !aa.loaded.Load() {
		if !aa.metadata.IsActive() { // the active controller has applied the whole log
			// Without ACLs, the policy allows only super users.
			return aa.policy.Decide(nil /* acls */, a)
		}
		aa.loaded.Store(true)
	}
	return aa.cacheFor(aa.metadata.Committed().ACLs()).decide(&a)
}

func (aa *aclAuthorizer) cacheFor(acls *access.Index) *decisionCache {
	cache := aa.cache.Load()
	if cache == nil || cache.acls != *acls {
		cache = newDecisionCache(&aa.policy, acls)
		aa.cache.Store(cache)
	}
	return cache
}

// createGuard opens the audit log and selects the authorizer.
func (b *Broker) createGuard(context.Context) error {
	c := b.config.Authorization
	authenticates := slices.ContainsFunc(slices.Concat(b.config.Listeners, b.config.ControllerListeners),
		func(l config.Listener) bool { return l.Protocol != config.PLAINTEXT })
	handler := b.logger.Handler()
	if c.AuditFile != "" {
		file, err := audit.OpenFile(b.env.FS, c.AuditFile, c.AuditFileBytes, b.logger)
		if err != nil {
			return fmt.Errorf("moldau.audit.log.file: cannot open the audit log: %w", err)
		}
		b.onStopChecked(func() error {
			if err := file.Close(); err != nil {
				return fmt.Errorf("close the audit log %s: %w", c.AuditFile, err)
			}
			return nil
		})
		handler = slog.NewJSONHandler(file, nil)
	}
	b.audit = audit.New(b.env.Clock, handler)
	b.onStop(b.audit.Flush)
	b.guard = api.Guard{
		Authorizer:    access.AllowAll{},
		Audit:         b.audit,
		AuditsRoutine: c.AuditFile != "" || c.Enabled || authenticates,
	}
	if !c.Enabled {
		return nil
	}
	b.acls = &aclAuthorizer{
		policy:   access.Policy{SuperUsers: c.SuperUsers, AllowIfNoACL: c.AllowIfNoACL},
		metadata: b.cluster,
	}
	b.guard.Authorizer = b.acls
	if len(c.SuperUsers) == 0 {
		b.logger.Warn("ACLs are enforced, but super.users is empty; " +
			"other nodes cannot connect while this node starts, " +
			"and a wrong ACL can lock out every administrator")
	}
	return nil
}

// isAuthorizedEarly reports whether a principal's permissions are known before the ACLs are loaded.
func (b *Broker) isAuthorizedEarly(principal string) bool {
	return b.acls == nil || slices.Contains(b.acls.policy.SuperUsers, principal)
}

// aclRetryInterval is the time between two attempts of loadACLs.
const aclRetryInterval = 100 * time.Millisecond

// loadACLs waits until this node has all the metadata that the active controller has committed, and
// then starts to apply the ACLs. A node whose config does not mention them finds out whether it may
// run without.
func (b *Broker) loadACLs(ctx context.Context) error {
	if b.acls == nil && !b.config.Authorization.IsOmitted {
		return nil
	}
	if err := b.awaitCommittedMetadata(ctx); err != nil {
		return err
	}
	if b.acls != nil {
		b.acls.loaded.Store(true)
	}
	return b.checkOmittedAuthorizer(ctx)
}

// checkOmittedAuthorizer refuses to open a secured cluster to everybody because of a line that is
// missing, as after a restore or on a new node.
func (b *Broker) checkOmittedAuthorizer(context.Context) error {
	im := b.cluster.Committed()
	hasEnforced := im.ACLCount() > 0 || im.HasDeniedByDefault()
	if !hasEnforced || !b.config.Authorization.IsOmitted {
		return nil
	}
	return errors.New("the cluster has enforced ACLs, but the config of this node lacks authorizer.class.name; " +
		"set authorizer.class.name=" + config.StandardAuthorizer + " and super.users, " +
		"or allow every request with authorizer.class.name=" + config.NoAuthorizer)
}

func (b *Broker) awaitCommittedMetadata(ctx context.Context) error {
	for {
		end, err := b.committedMetadataEnd(ctx)
		if err == nil {
			b.setWaitReason(func() string { return "loading the metadata from the active controller" })
			// An image has the offset of its last entry, whereas end is exclusive.
			return b.cluster.Await(ctx, func(im *metadata.Image) bool { return im.Offset() >= end-1 })
		}
		b.setWaitReason(func() string { return "waiting to load the metadata: " + err.Error() })
		if err := env.Sleep(ctx, b.env.Clock, aclRetryInterval); err != nil {
			return err
		}
	}
}

// committedMetadataEnd asks the active controller for the high watermark of the metadata log. That
// is never stale, because a controller becomes active only once it has committed in its epoch.
func (b *Broker) committedMetadataEnd(ctx context.Context) (moldau.Offset, error) {
	req := &kmsg.DescribeQuorumRequest{
		Version: 2,
		Topics: []kmsg.DescribeQuorumRequestTopic{
			{Topic: ident.MetadataTopic, Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
		},
	}
	r, err := b.api.ServeLocal(ctx, req) // forwards it to the active controller
	if err != nil {
		return 0, err
	}
	resp := r.(*kmsg.DescribeQuorumResponse)
	if resp.ErrorMessage != nil && resp.ErrorCode != 0 {
		return 0, fmt.Errorf("%s: %s", errcode.Code(resp.ErrorCode), *resp.ErrorMessage)
	}
	hasOnePartition := len(resp.Topics) == 1 && len(resp.Topics[0].Partitions) == 1
	code := errcode.Code(resp.ErrorCode)
	if hasOnePartition {
		code = errcode.Code(resp.Topics[0].Partitions[0].ErrorCode)
	}
	if !hasOnePartition || code != errcode.None {
		return 0, fmt.Errorf("the active controller has not described the quorum: %s", code)
	}
	return moldau.Offset(resp.Topics[0].Partitions[0].HighWatermark), nil
}

// authorizeHTTP authorizes an HTTP request to describe the cluster or, if group is not empty, that
// group. A quiet denial is not audited.
func (b *Broker) authorizeHTTP(r *http.Request, group string, quiet bool) bool {
	if group != "" {
		return b.authorizeRequest(r, access.Describe, access.Group, group, quiet)
	}
	return b.authorizeRequest(r, access.Describe, access.Cluster, access.ClusterName, quiet)
}

// warnAboutIgnoredACLs warns if the cluster has ACLs that the config of this node turns off.
func (b *Broker) warnAboutIgnoredACLs() {
	if n := b.cluster.Committed().ACLCount(); n > 0 && b.acls == nil {
		b.logger.Warn("the cluster has ACLs, but this node does not enforce them; "+
			"set authorizer.class.name="+config.StandardAuthorizer, "acls", n)
	}
}

// groupDenialWarnings names an ACL that denies something to a group. It dates from the time before logins
// had groups, or comes from a backup of that time.
func (b *Broker) groupDenialWarnings() []string {
	if b.acls == nil || !b.config.Authorization.UsesGroups() {
		return nil
	}
	denials := b.cluster.Committed().ACLs().Select(access.Filter{
		Resource:   access.AnyResource,
		Pattern:    access.AnyPattern,
		Operation:  access.AnyOperation,
		Permission: access.Deny,
	})
	i := slices.IndexFunc(denials, func(a access.ACL) bool { return a.DeniesGroup() })
	if i < 0 {
		return nil
	}
	return []string{fmt.Sprintf("the ACL %s denies the group's members nothing, because a group only grants; "+
		"deny its users instead, and then run: moldau acl delete --deny --principal %s",
		denials[i], humanize.ShellWord(denials[i].Principal))}
}
