package connector

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/streamsadmin"
)

// IsPattern reports whether a name has a *, which stands for any number of characters.
func IsPattern(name string) bool { return strings.Contains(name, "*") }

// Matches reports whether name is the pattern with any text in the place of each *.
func Matches(pattern, name string) bool {
	prefix, rest, hasStar := strings.Cut(pattern, "*")
	if !hasStar {
		return name == pattern
	}
	name, hasPrefix := strings.CutPrefix(name, prefix)
	for i := 0; hasPrefix && i <= len(name); i++ {
		if Matches(rest, name[i:]) {
			return true
		}
	}
	return false
}

// MatchTopics returns the sorted names of the topics that match one of the patterns and that the client
// may describe. It leaves out those in which brokers, connectors and streams applications keep
// their state.
func MatchTopics(ctx context.Context, client *kgo.Client, patterns []string) (topics []string, err error) {
	if len(patterns) == 0 {
		return nil, nil
	}
	all, err := kadm.NewClient(client).ListTopics(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the topics: %w", err)
	}
	for _, name := range all.Names() {
		isState := Matches("_*", name) || Matches("moldau-*.position", name)
		if !isState && slices.ContainsFunc(patterns, func(pattern string) bool { return Matches(pattern, name) }) {
			topics = append(topics, name)
		}
	}
	return withoutApplicationState(ctx, admin.NewClient(client), topics)
}

// withoutApplicationState asks for the owners of the topics that are named like changelogs and repartition
// topics, because a user's topic may have such a name too.
func withoutApplicationState(ctx context.Context, cl *admin.Client, topics []string) ([]string, error) {
	suspects := slices.DeleteFunc(slices.Clone(topics), func(name string) bool {
		return !streamsadmin.HasInternalName(name)
	})
	if len(suspects) == 0 {
		return topics, nil
	}
	owners := ownership.Find(ctx, cl, ownership.Query{Topics: suspects})
	if err := owners.Unread[ownership.Application]; err != nil && !errors.Is(err, kerr.GroupAuthorizationFailed) {
		return nil, fmt.Errorf("find the topics of streams applications: %w", err)
	}
	return slices.DeleteFunc(topics, func(name string) bool {
		owner := owners.Topics[name]
		return owner.Kind == ownership.Application || owner.IsInternal
	}), nil
}
