package console

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/config"
)

type configChange struct {
	consent
	Name, Key string
	Value     *string // nil restores the default
}

func alterTopicConfig(ctx context.Context, s *session, req configChange) (any, error) {
	return nil, alterConfig(ctx, s, kmsg.ConfigResourceTypeTopic, req)
}

// alterBrokerConfig changes the config of the broker whose ID is the name, or without a name the
// default of all brokers. It returns a sentence for each broker on which that has no effect.
func alterBrokerConfig(ctx context.Context, s *session, req configChange) (any, error) {
	change := admin.ConfigChange{Key: req.Key}
	if req.Value == nil {
		change.Op = admin.ConfigDelete
	}
	notes := s.admin.FindIneffective(ctx, kmsg.ConfigResourceTypeBroker, req.Name, []admin.ConfigChange{change})
	return notes, alterConfig(ctx, s, kmsg.ConfigResourceTypeBroker, req)
}

func alterConfig(ctx context.Context, s *session, kind kmsg.ConfigResourceType, req configChange) error {
	change := admin.ConfigChange{Key: req.Key, Op: admin.ConfigDelete}
	if req.Value != nil {
		value, err := admin.ParseConfigValue(req.Key, *req.Value)
		if err != nil {
			return err
		}
		change = admin.ConfigChange{Key: req.Key, Value: value}
	}
	names, changes := []string{req.Name}, []admin.ConfigChange{change}
	risks := append(s.admin.FindDataLoss(ctx, kind, names, changes), s.admin.FindLockout(changes)...)
	if kind == kmsg.ConfigResourceTypeTopic {
		risks = append(risks, ownership.Risks(ownership.FindConfigConflicts(ctx, s.admin, names, changes))...)
	}
	if err := req.require(risks); err != nil {
		return err
	}
	return s.admin.AlterConfigs(ctx, kind, names, changes)
}

type documentedConfig struct {
	admin.ConfigEntry
	Doc string `json:"doc"`
	// IsTopicDefault marks a broker config that should be the same on all brokers.
	IsTopicDefault bool `json:"isTopicDefault"`
}

func documentConfigs(scope config.Scope, entries []admin.ConfigEntry) []documentedConfig {
	documented := make([]documentedConfig, len(entries))
	isTopicDefault := map[string]bool{}
	for _, key := range config.Keys(config.ScopeTopic) {
		for _, synonym := range key.Synonyms {
			isTopicDefault[synonym.Name] = scope == config.ScopeBroker
		}
	}
	for i, e := range entries {
		documented[i].ConfigEntry = e
		documented[i].IsTopicDefault = isTopicDefault[e.Key]
		if key, ok := config.Lookup(scope, e.Key); ok {
			documented[i].Doc = key.Doc
		}
	}
	return documented
}
