package share

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// ResumeInterval is how often a broker should call Resume.
const ResumeInterval = 10 * time.Second

// resumeKeysMax limits the share partitions in one LoadSharePartitions request.
const resumeKeysMax = 256

// Resume makes the leaders load and keep those share partitions that this broker coordinates and
// that have work even if no member fetches. Their leader writes dead letters, reports records that
// consumers keep handing back, or notes when records arrive if the group has a delivery delay. It
// also counts the records of a queue, so that an autoscaler can start the first worker.
//
// A new leader does not know which groups consume its partitions, so that work would otherwise wait
// for the next fetch. Failures are left to the next call.
func (m *Manager) Resume(ctx context.Context) {
	im := m.opt.Reads.Image()
	if im.Topic(ident.ShareTopic) == nil {
		return
	}
	byLeader := make(map[ident.BrokerID][]staterecord.ShareKey)
	needsLeader := func(key staterecord.ShareKey, state *staterecord.ShareState) bool {
		configs := im.Config(metadata.Resource{Type: staterecord.GroupResource, Name: key.Group})
		isCounted := config.IsQueue(configs) && state.Start != staterecord.NoStartOffset && isLiveTopic(im, key.Topic)
		return isCounted || share.NeedsLeader(state)
	}
	// This searches the states that this broker's share coordinators store.
	for _, key := range m.opt.State.Find(needsLeader) {
		topic := im.TopicByID(key.Topic)
		if topic != nil && key.Partition >= 0 && int(key.Partition) < len(topic.Partitions) {
			leader := im.Leader(topic.Partitions[key.Partition])
			byLeader[leader] = append(byLeader[leader], key)
		}
	}
	var requests sync.WaitGroup
	for leader, keys := range byLeader {
		m.opt.Env.Spawn(&requests, "resume share partitions", func() {
			if err := m.requestLoad(ctx, leader, keys); err != nil {
				m.opt.Logger.Debug("cannot tell a leader to load share partitions", "broker", leader, "error", err)
			}
		})
	}
	requests.Wait()
}

// isLiveTopic is false for the copy of a mirror, whose queues must keep the state that it gives them.
func isLiveTopic(im *metadata.Image, id ident.TopicID) bool {
	topic := im.TopicByID(id)
	return topic != nil && !topic.Mirror.ReadOnly()
}

func (m *Manager) requestLoad(ctx context.Context, leader ident.BrokerID, keys []staterecord.ShareKey) error {
	if leader == m.opt.Config.Static.NodeID {
		m.load(keys)
		return nil
	}
	for part := range slices.Chunk(keys, resumeKeysMax) {
		if err := m.send(ctx, leader, wire.LoadSharePartitions, encodeKeys(part)); err != nil {
			return err
		}
	}
	return nil
}

// encodedKey is an element of the body of LoadSharePartitions, which is a JSON array.
type encodedKey struct {
	Group     []byte        `json:"group"` // a JSON string could not hold invalid UTF-8
	Topic     ident.TopicID `json:"topic_id"`
	Partition int32         `json:"partition"`
}

func encodeKeys(keys []staterecord.ShareKey) []byte {
	encoded := make([]encodedKey, len(keys))
	for i, key := range keys {
		encoded[i] = encodedKey{Group: []byte(key.Group), Topic: key.Topic, Partition: key.Partition}
	}
	body, _ := json.Marshal(encoded) // bytes, integers and a UUID always encode
	return body
}

// ServeLoad handles the body of a LoadSharePartitions request. It does not wait for the loads, and
// returns an error only if the body is malformed.
func (m *Manager) ServeLoad(body []byte) error {
	var encoded []encodedKey
	if err := json.Unmarshal(body, &encoded); err != nil {
		return err
	}
	keys := make([]staterecord.ShareKey, len(encoded))
	for i, key := range encoded {
		keys[i] = staterecord.ShareKey{Group: string(key.Group), Topic: key.Topic, Partition: key.Partition}
	}
	m.load(keys)
	return nil
}

// load starts to load those share partitions that this broker leads.
func (m *Manager) load(keys []staterecord.ShareKey) {
	im := m.opt.Reads.Image()
	for _, key := range keys {
		replica, code := m.leaderReplica(im.TopicByID(key.Topic), key.Partition)
		if code == errcode.None {
			// Unlike a member's fetch, inspecting does not choose a start offset for a group that
			// has none. After a failure, the next Resume asks again.
			_, _ = m.open(key.Group, replica, inspecting)
		}
	}
}
