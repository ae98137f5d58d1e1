package sink

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"github.com/moldau/moldau/internal/connector"
)

// positionKey names the position in a snapshot's summary and in the table's properties. The summary
// is right after a rollback. The property remains when another engine has expired our snapshots.
const positionKey = "moldau.position"

const newTableHint = "write to a new table with --topics TOPIC=TABLE"

// position says which records a table reflects.
type position struct {
	Topic   string `json:"topic"`
	TopicID string `json:"topicId"`
	Upsert  bool   `json:"upsert,omitempty"`
	// Partitions lacks those that the sink has not begun, which it reads from their start.
	Partitions map[int32]offset `json:"partitions"`
	// Time is when the position was committed.
	Time time.Time `json:"time"`
}

type offset struct {
	Next        int64 `json:"next"`
	LeaderEpoch int32 `json:"epoch"` // of the record before Next, or noEpoch
}

const noEpoch = -1

func readPosition(t *table.Table) (p position, _ error) {
	encoded := encodedPosition(t)
	if encoded == "" {
		return p, connector.Stopf(newTableHint, "the table has no property %s, so no sink has created it", positionKey)
	}
	if err := json.Unmarshal([]byte(encoded), &p); err != nil {
		return p, fmt.Errorf("read %s: %w", positionKey, err)
	}
	return p.clone(), nil
}

func encodedPosition(t *table.Table) string {
	if current := t.CurrentSnapshot(); current != nil {
		for _, snapshot := range table.AncestorsOf(current.SnapshotID, t.SnapshotByID) {
			if snapshot.Summary != nil && snapshot.Summary.Properties[positionKey] != "" {
				return snapshot.Summary.Properties[positionKey]
			}
		}
	}
	return t.Properties()[positionKey]
}

func (p position) properties() iceberg.Properties {
	encoded, _ := json.Marshal(p) // it has no type that can fail
	return iceberg.Properties{positionKey: string(encoded)}
}

// clone returns a copy whose Partitions is not nil.
func (p position) clone() position {
	p.Partitions = maps.Collect(maps.All(p.Partitions))
	return p
}

func (p position) equals(other position) bool {
	return p.TopicID == other.TopicID && maps.Equal(p.Partitions, other.Partitions)
}

// reportedLag returns the lag that every view shows.
func (p position) reportedLag(topic connector.Topic) (lag int64) {
	for partition := range topic.Partitions {
		lag += topic.Lag(partition, p.Partitions[partition].Next)
	}
	return lag
}

// lag returns the number of offsets up to the last stable offsets, which is what the sink can read.
func (p position) lag(topic connector.Topic) (lag int64) {
	for partition, b := range topic.Partitions {
		lag += max(b.Stable-max(p.Partitions[partition].Next, b.Start), 0)
	}
	return lag
}
