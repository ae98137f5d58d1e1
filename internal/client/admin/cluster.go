package admin

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau/internal/kit/humanize"
)

// ClusterInfo summarizes the brokers, features and partition health of a cluster.
type ClusterInfo struct {
	ID         string       `json:"id"`
	Controller int32        `json:"controller"` // the active controller; -1 if the quorum has no leader
	Brokers    []BrokerInfo `json:"brokers"`
	// Controllers are the voters that are not brokers. Only Client.ClusterInfo lists them.
	Controllers     []ControllerInfo `json:"controllers,omitempty"`
	Features        []Feature        `json:"features"`
	Topics          int              `json:"topics"`
	TopicNames      []string         `json:"-"`
	Partitions      int              `json:"partitions"`
	ProblemCounts                    // of under-replicated, offline and corrupt partitions
	StorageProblems int              `json:"storageProblems"` // such as full log directories; Health describes them
	// AwaitsFinalizing means that all brokers have been upgraded, and can still go back.
	AwaitsFinalizing bool `json:"awaitsFinalizing,omitempty"`
}

// BrokerInfo describes one broker.
type BrokerInfo struct {
	ID          int32  `json:"id"`
	Address     string `json:"address"`
	Rack        string `json:"rack,omitempty"`
	Fenced      bool   `json:"fenced"`      // registered, but not live
	Unreachable bool   `json:"unreachable"` // not fenced, but it did not respond to this client
	Leaders     int    `json:"leaders"`     // partitions that it leads
	Replicas    int    `json:"replicas"`
	// Bytes is the size of its replicas. Only Client.ClusterInfo sets it, if the broker reports it.
	Bytes   *int64 `json:"bytes,omitempty"`
	Process        // its build and start time
	// Version is the Apache Kafka version guessed from the broker's ApiVersions response, or the
	// number of supported APIs if no version matches.
	Version string `json:"version"`
	// MoldauVersionMax is the highest level of the feature moldau.version that the broker's build
	// supports. It is 0 if the broker did not respond or does not know the feature.
	MoldauVersionMax int16 `json:"moldauVersionMax,omitempty"`
}

// Feature is a finalized feature level of the cluster (KIP-584).
type Feature struct {
	Name  string `json:"name"`
	Level int16  `json:"level"`
}

// ClusterInfo describes the cluster.
func (cl *Client) ClusterInfo(ctx context.Context) (ClusterInfo, error) {
	// A survey has the metadata, the quorum, and the outcome of a probe of each broker.
	s, err := cl.survey(ctx)
	if err != nil {
		return ClusterInfo{}, err
	}
	defer s.close()
	voters := s.readProcesses(ctx) // sets the brokers' builds and start times, and returns the voters
	s.readSizes(ctx)
	info := s.info(s.readReplicas(ctx))
	info.Controllers = s.describeControllers(ctx, voters)
	return info, nil
}

// info summarizes the survey. r has the faulty replicas, those that reassignments are adding, and
// the brokers' storage problems.
func (s *survey) info(r replicaDetails) ClusterInfo {
	info := ClusterInfo{
		ID:         s.meta.Cluster,
		Controller: s.meta.Controller,
		Brokers:    []BrokerInfo{},
		Features:   []Feature{},
	}
	info.TopicNames = s.meta.Topics.Names()
	info.StorageProblems = len(r.storageProblems)
	info.AwaitsFinalizing = s.awaitsFinalizing()
	for _, b := range s.brokers {
		if !b.Fenced {
			b.Version = guessVersion(b.versions)
			b.MoldauVersionMax = supportedMoldauVersion(b.versions)
		}
		info.Brokers = append(info.Brokers, b.BrokerInfo)
		if b.versions != nil && len(info.Features) == 0 {
			for _, f := range b.versions.FinalizedFeatures {
				info.Features = append(info.Features, Feature{f.Name, f.MaxVersionLevel})
			}
		}
	}
	slices.SortFunc(info.Features, func(a, b Feature) int { return strings.Compare(a.Name, b.Name) })
	countReplicas(info.Brokers, s.meta.Topics)
	// Metadata names any live broker as the controller, so that clients forward requests through it.
	if s.quorumErr == nil {
		info.Controller = s.quorum.Leader
	} else if errors.Is(s.quorumErr, ErrNoQuorum) {
		info.Controller = -1
	}
	for _, t := range s.meta.Topics {
		info.add(t, ReplicaHealth{faults: r.faults, down: s.down, adding: r.adding, minISR: r.minISR})
		info.Topics++
		info.Partitions += len(t.Partitions)
	}
	return info
}

func newBrokerInfo(id int32, host string, port int32, rack *string) BrokerInfo {
	b := BrokerInfo{ID: id, Address: net.JoinHostPort(host, strconv.Itoa(int(port)))}
	if rack != nil {
		b.Rack = *rack
	}
	return b
}

// countReplicas sets the number of leaders and replicas of each broker.
func countReplicas(brokers []BrokerInfo, topics kadm.TopicDetails) {
	leaders, replicas := map[int32]int{}, map[int32]int{}
	topics.EachPartition(func(p kadm.PartitionDetail) {
		leaders[p.Leader]++
		for _, id := range p.Replicas {
			replicas[id]++
		}
	})
	for i := range brokers {
		brokers[i].Leaders = leaders[brokers[i].ID]
		brokers[i].Replicas = replicas[brokers[i].ID]
	}
}

// guessVersion summarizes an ApiVersions response as a Kafka version or a number of APIs.
func guessVersion(raw *kmsg.ApiVersionsResponse) string {
	if raw == nil {
		return "no response"
	}
	guess := kversion.FromApiVersionsResponse(raw).VersionGuess()
	if strings.HasPrefix(guess, "v") || strings.HasPrefix(guess, "at least v") {
		return guess
	}
	// VersionGuess requires every API of a release, so it would report a very old version for a
	// broker that lacks just one.
	return humanize.Plural(int64(len(raw.ApiKeys)), "API")
}
