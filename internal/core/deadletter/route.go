// Package deadletter decides where the dead letters of a share partition go and what they contain
// (KIP-1191). Package share decides which offsets get one, and node/share/deadletter reads and writes.
//
// No dead letter is dropped or shortened. If the topic cannot keep them, [Route] says why, and the
// offsets wait. docs/internals/queues.md gives the reasons.
package deadletter

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
)

// ErrMustCreate means that the dead-letter topic does not exist, and that the broker may create it.
var ErrMustCreate = errors.New("the dead-letter topic is being created")

// Route returns the partition of the dead-letter topic that receives the dead letters of a source
// partition. The group must name a topic. topic is that topic or nil, and settings is its config.
//
// An error other than ErrMustCreate lasts until an operator acts, and its text has the remedy.
func Route(group config.DeadLetters, topic *metadata.Topic, settings config.Topic, source int32) (int32, error) {
	if err := group.CheckName(); err != nil {
		return 0, fmt.Errorf("%w; change the group's %s", err, config.DeadLetterTopicKey)
	}
	switch {
	case topic == nil && group.AutoCreate:
		return 0, ErrMustCreate
	case topic == nil:
		return 0, fmt.Errorf("the dead-letter topic %s does not exist; create it with %s=true",
			group.Topic, config.DeadLetterEnableKey)
	case !settings.AcceptsDeadLetters:
		return 0, fmt.Errorf("the topic %s does not accept dead letters; set its %s=true",
			group.Topic, config.DeadLetterEnableKey)
	case settings.CleanupPolicy.Has(config.CleanupCompact):
		return 0, fmt.Errorf("the dead-letter topic %s is compacted, which would remove dead letters that have no "+
			"key or the key of a later one; set its cleanup.policy=delete", group.Topic)
	}
	return source % int32(len(topic.Partitions)), nil
}

// CheckSource returns an error if the group declares topics, and source is not among them. It is for
// clusters with an authorizer. Whoever chose the dead-letter topic had to be allowed to read only
// the declared topics, but a member can subscribe to any other.
func CheckSource(group config.DeadLetters, source string) error {
	if len(group.Sources) == 0 || slices.Contains(group.Sources, source) {
		return nil
	}
	return fmt.Errorf("the topic %s is not in the group's %s; add it if the readers of %s may see its records",
		source, config.DeadLetterSourcesKey, group.Topic)
}
