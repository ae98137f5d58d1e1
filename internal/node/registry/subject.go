package registry

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

const (
	subjectBytesMax = 1024
	contextBytesMax = 255
	// anyContext starts a prefix of subjects that matches in every context.
	anyContext = ":*:"
)

// parseContext accepts a context with or without its leading dot and its colons. A context is a
// namespace of subjects and schema IDs, and a subject names its own as in ":.context:name".
func parseContext(text string) (string, error) {
	context := "." + strings.TrimPrefix(strings.Trim(text, ":"), ".")
	isInvalid := func(r rune) bool {
		isAlphanumeric := r < utf8.RuneSelf && (unicode.IsLetter(r) || unicode.IsDigit(r))
		return !isAlphanumeric && !strings.ContainsRune("._-", r)
	}
	if len(context) > contextBytesMax || strings.ContainsFunc(context, isInvalid) {
		return "", registry.Errorf(registry.InvalidSubject,
			"invalid context %.100q: use up to %d letters, digits, dots, hyphens and underscores",
			text, contextBytesMax)
	}
	return context, nil
}

// parseScope returns the stored form of a subject that is in context unless it names its own. The name
// within the context may be empty.
func parseScope(context, text string) (string, error) {
	own, name := metadata.SplitSubject(text)
	if _, err := parseContext(own); err != nil {
		return "", err
	}
	isText := utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
	looksQualified := strings.HasPrefix(name, ":.") || strings.HasPrefix(name, anyContext)
	if !isText || looksQualified || len(name) > subjectBytesMax {
		return "", registry.Errorf(registry.InvalidSubject,
			"invalid subject %.100q: use up to %d bytes of text, with at most one context", text, subjectBytesMax)
	}
	return registry.QualifySubject(context, text), nil
}

// parseSubject is like parseScope, but requires a name.
func parseSubject(context, text string) (string, error) {
	if _, name := metadata.SplitSubject(text); name == "" {
		return "", registry.Errorf(registry.InvalidSubject, "invalid subject %.100q: the name is empty", text)
	}
	return parseScope(context, text)
}

// parseVersion returns a version number, or registry.Latest.
func parseVersion(text string) (int32, error) {
	if strings.EqualFold(text, "latest") {
		return registry.Latest, nil
	}
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || (n < 1 && n != registry.Latest) {
		return 0, registry.Errorf(registry.InvalidVersion,
			`invalid version %.40q: use a positive number or "latest"`, text)
	}
	return int32(n), nil
}

// openSubject authorizes op on the subject in the path, waits until c.state has every change that
// was acknowledged before the request, and returns the subject that the request is about. If that
// is the target of an alias, op must be allowed on it too.
func (c *call) openSubject(op access.Operation) (string, error) {
	named, err := parseSubject(c.context, c.args[0])
	if err != nil {
		return "", err
	}
	if err := c.require(op, named); err != nil {
		return "", err
	}
	if err := c.refresh(); err != nil {
		return "", err
	}
	subject := registry.ResolveAlias(c.state, named)
	return subject, c.require(op, subject)
}

// topicOf returns the name of the topic whose ACLs apply to a subject. A context stays part of it,
// as in ":.staging:orders", which an ACL can name although no topic can (docs/internals/services.md). Subjects have
// no resource type of their own, because Kafka's ACL requests cannot carry one, and Kafka's tools
// could then no longer list the ACLs.
func topicOf(subject string) string {
	topic, _ /* isExclusive */ := registry.SubjectTopic(subject)
	return topic
}

func (c *call) action(op access.Operation, resource access.Resource, name string) access.Action {
	return access.Action{
		Principal: c.principal,
		Groups:    c.groups,
		Host:      c.origin.Host,
		Listener:  c.origin.Listener,
		Operation: op,
		Resource:  resource,
		Name:      name,
	}
}

// may reports whether the client may perform op on a subject. It does not audit.
func (c *call) may(op access.Operation, subject string) bool {
	return c.opt.Authorizer.Authorize(c.action(op, access.Topic, topicOf(subject))).Allowed
}

// canSee reports whether the client may read all of a subject. It does not audit.
func (c *call) canSee(subject string) bool { return c.may(access.Describe, subject) }

// visibility tells which versions of c.state the client may read.
func (c *call) visibility() *registry.Visibility { return registry.NewVisibility(c.state, c.canSee) }

// readableInsteadOf returns nothing if the client may perform op on the subject in the path.
// Otherwise it returns the subject's versions that the client may read.
func (c *call) readableInsteadOf(op access.Operation) (versions []*staterecord.RegistryVersion, err error) {
	subject, err := parseSubject(c.context, c.args[0])
	if err != nil || c.may(op, subject) {
		return nil, err
	}
	if err := c.refresh(); err != nil {
		return nil, err
	}
	visibility := c.visibility()
	for v := range c.state.Versions(subject) {
		if visibility.CanRead(v) {
			versions = append(versions, v)
		}
	}
	return versions, nil
}

// require returns an error unless the client may perform op on a subject.
func (c *call) require(op access.Operation, subject string) error {
	if c.opt.Require(c.action(op, access.Topic, topicOf(subject)), c.requestName()) {
		return nil
	}
	return c.forbidden(op, subject)
}

// deny is like require for what was already refused. It fails even if the ACLs have changed since.
func (c *call) deny(op access.Operation, subject string) error {
	c.opt.Require(c.action(op, access.Topic, topicOf(subject)), c.requestName()) // only for the audit log
	return c.forbidden(op, subject)
}

func (c *call) forbidden(op access.Operation, subject string) error {
	return registry.Errorf(registry.Forbidden, "%s needs the permission %s on topic %q for subject %q",
		c.principal, op, topicOf(subject), subject)
}

// requireOnCluster returns an error unless the client may perform op on the cluster.
func (c *call) requireOnCluster(op access.Operation) error {
	if c.opt.Require(c.action(op, access.Cluster, access.ClusterName), c.requestName()) {
		return nil
	}
	return registry.Errorf(registry.Forbidden, "%s needs the permission %s on the cluster", c.principal, op)
}

// subjectLocks lets one request at a time add a version to a subject through this node. Concurrent
// requests would invalidate each other's checks.
type subjectLocks struct {
	mu struct {
		sync.Mutex
		held map[string]chan struct{} // closed on release
	}
}

// acquire waits for the lock of a subject. The caller must call release after a success.
func (l *subjectLocks) acquire(ctx context.Context, subject string) error {
	for {
		released := l.tryAcquire(subject)
		if released == nil {
			return nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// tryAcquire takes the lock and returns nil, or returns a channel that is closed when its holder is done.
func (l *subjectLocks) tryAcquire(subject string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if released := l.mu.held[subject]; released != nil {
		return released
	}
	if l.mu.held == nil {
		l.mu.held = make(map[string]chan struct{})
	}
	l.mu.held[subject] = make(chan struct{})
	return nil
}

func (l *subjectLocks) release(subject string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.mu.held[subject])
	delete(l.mu.held, subject)
}
