package admin

import (
	"context"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// FindIneffective returns a sentence for each change of a broker's config that will not apply as its
// author may expect. It is called before the change, and omits what it cannot read.
func (cl *Client) FindIneffective(
	ctx context.Context, kind kmsg.ConfigResourceType, broker string, changes []ConfigChange,
) (notes []string) {
	if kind != kmsg.ConfigResourceTypeBroker {
		return nil
	}
	brokers := []string{broker}
	if broker == "" {
		brokers = nil
		metadata, _ := cl.Kadm.BrokerMetadata(ctx)
		for _, id := range metadata.Brokers.NodeIDs() {
			brokers = append(brokers, strconv.Itoa(int(id)))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(probeTimeout))
	defer cancel()
	described := ReadEach(brokers, func(id string) []ConfigEntry {
		entries, _ := cl.DescribeConfigs(ctx, kind, id, nil /* keys */, false /* withDefaults */)
		return entries
	})
	for i, entries := range described {
		for _, e := range entries {
			for _, change := range changes {
				if note := describeLackOfEffect(change, broker == "", brokers[i], e); note != "" {
					notes = append(notes, note)
				}
			}
		}
	}
	return notes
}

func describeLackOfEffect(change ConfigChange, isForAll bool, broker string, e ConfigEntry) string {
	switch {
	case e.Key != change.Key:
	case isForAll && e.Source == sourceNames[kmsg.ConfigSourceDynamicBrokerConfig]:
		return fmt.Sprintf("broker %s keeps its own value of %s, which overrides that for all brokers", broker, e.Key)
	case !isForAll && change.Op == ConfigDelete && e.Source == sourceNames[kmsg.ConfigSourceDynamicDefaultBrokerConfig]:
		return fmt.Sprintf("broker %s had no value of its own for %s, and keeps that for all brokers", broker, e.Key)
	}
	return ""
}
