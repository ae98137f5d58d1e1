package mirrortask

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// TopicSettings is what decides the behaviour of a topic in one cluster.
type TopicSettings struct {
	Configs  []SourceConfig
	Replicas int
}

// TopicDifferences describes how the local topics differ from those of the same names in the source. One
// sentence covers all topics with the same difference, because a broker's setting causes it in each.
// defaults are those of this cluster's brokers.
func TopicDifferences(source, local map[string]TopicSettings, defaults []config.Layers) (differences []string) {
	topics := map[string][]string{} // by difference
	for _, name := range slices.Sorted(maps.Keys(local)) {
		for _, text := range compareSettings(source[name], local[name], defaults) {
			topics[text] = append(topics[text], name)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(topics)) {
		differences = append(differences, text+": "+ListNames(topics[text]))
	}
	return differences
}

// ListNames returns the first few names, and the number of the others.
func ListNames(names []string) string {
	const limit = 5
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
}

func compareSettings(source, local TopicSettings, defaults []config.Layers) (differences []string) {
	if local.Replicas < source.Replicas {
		differences = append(differences,
			fmt.Sprintf("the replication factor is %d in the source and %d here", source.Replicas, local.Replicas))
	}
	for _, c := range source.Configs {
		i := slices.IndexFunc(local.Configs, func(own SourceConfig) bool { return own.Name == c.Name })
		brokerKey, ownDefault, defaultDiffers := c.differingDefault(defaults)
		switch {
		case strings.HasSuffix(c.Name, ".throttled.replicas"): // they belong to a reassignment
		case c.Name == config.InheritedRetentionKey: // it belongs to the mirror
		case c.Name == config.FlushMessagesKey && !c.IsSetOnTopic && i >= 0 && local.Configs[i].Value == "1":
			// Syncing every write is safer than any default of the source.
		case i < 0 && c.IsSetOnTopic:
			differences = append(differences, fmt.Sprintf("%s is %s in the source and unknown here", c.Name, c.Value))
		case i >= 0 && local.Configs[i].Value != c.Value:
			differences = append(differences,
				fmt.Sprintf("%s is %s in the source and %s here", c.Name, c.Value, local.Configs[i].Value))
		case defaultDiffers && config.ShortensRetention(c.Name, ownDefault, c.Value):
			differences = append(differences, fmt.Sprintf("the default of %[1]s is %[2]s in the source "+
				"and %[3]s here; %[4]s=%[2]s would also delete records of this cluster's other topics, so "+
				"declare %[1]s in any tool that manages these topics",
				c.Name, c.Value, ownDefault, brokerKey))
		case defaultDiffers:
			differences = append(differences, fmt.Sprintf("the default of %[1]s is %[2]s in the source "+
				"and %[3]s here; run 'moldau config set broker %[4]s=%[2]s' "+
				"before a tool such as Terraform removes %[1]s from these topics",
				c.Name, humanize.ShellWord(c.Value), ownDefault, humanize.ShellWord(brokerKey)))
		}
	}
	return differences
}
