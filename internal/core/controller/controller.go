// Package controller implements the controller's commands as pure functions from a metadata Image
// and a request to a response and metadata records.
//
// A command changes nothing except the [Sessions] that it is given. The caller appends the records
// as one batch and applies them. The Image must include all earlier commands, committed or not, so
// the caller sends the response only once that Image and the records are committed.
//
// Every change to the leader, ISR, eligible leader replicas or assignment of a partition is built
// by partitionChange, which holds the election rules (docs/internals/replication.md). [Lifecycle]
// is the broker's side of registration and heartbeats.
//
// The caller authorizes the request, removes the unauthorized parts, and adds their errors to the
// response. Error codes match those of Apache Kafka 4.4.0 for the same request, but error messages
// differ.
package controller

import (
	"fmt"
	"strconv"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Env holds the inputs of a command other than the Image and the request.
type Env struct {
	ClusterID  string
	Config     *config.Broker       // config of the broker that received the request
	Static     map[string]string    // the raw settings of Config (Settings.Static)
	NewTopicID func() ident.TopicID // random, never zero or reserved (C-42)
	Seed       uint64               // random starting point for replica placement
	Sessions   *Sessions            // the brokers' liveness and health; nil unless the controller is active
	// Caller has the permissions of the client that alters configs. It is nil for a caller that needs none.
	Caller Caller
	// CombinedVoters is the number of voters that also have the broker role, registered or not.
	CombinedVoters int
	// DiskIgnoresCase is true if the disk of this node ignores letter case, as on macOS and Windows.
	DiskIgnoresCase bool
	// StaticUsers are the SASL users in the static config of the active controller.
	StaticUsers []config.StaticUser
	// ConfirmedUsers are the users to whom an AlterUserScramCredentials request gives the password that
	// they already have in the static config of the node that received it. That node compares the
	// passwords, because the controller may not have them. The controller needs the result to reject
	// a change that would conflict with a node's static config.
	ConfirmedUsers []string
	// ConfirmedBy is the node that compared the passwords of ConfirmedUsers.
	ConfirmedBy ident.BrokerID
	// QuorumReplicas are the voters and the current observers of the metadata quorum.
	QuorumReplicas []ident.BrokerID
	// NowMs is the cluster's time in Unix milliseconds. Only the creation, deletion and
	// restoration of topics need it.
	NowMs int64
	// IsEmpty, if not nil, reports whether a topic is known to have no records.
	IsEmpty func(*metadata.Topic) bool
	// AdmitMutation, if not nil, charges the creation or deletion of a topic's partitions to the
	// client's quota, or returns false to reject it (KIP-599).
	AdmitMutation func(partitions int) bool
}

// operationRecordsMax limits the records, and the partitions, that one operation may create (C-3).
const operationRecordsMax = 10_000

// apiError is the error code and message for a request or one of its parts. nil means success.
type apiError struct {
	code    errcode.Code
	message string
}

func apiErrorf(code errcode.Code, format string, args ...any) *apiError {
	return &apiError{code, fmt.Sprintf(format, args...)}
}

// writeTo stores e in the error fields of a response. e may be nil.
func (e *apiError) writeTo(code *int16, message **string) {
	if e == nil {
		*code, *message = int16(errcode.None), nil
		return
	}
	*code, *message = int16(e.code), &e.message
}

// tooLarge rejects a request that exceeds operationRecordsMax.
func tooLarge(n int, unit string) *apiError {
	return apiErrorf(errcode.PolicyViolation,
		"the request would create %d %s, more than the limit of %d per operation: split it into smaller requests",
		n, unit, operationRecordsMax)
}

// tooManyRecords rejects a request that would produce too many records. A topic needs one record in
// addition to those of its partitions, so, as in Apache Kafka, a topic with 10,000 partitions
// cannot be created in one request.
func tooManyRecords(n int) *apiError {
	return tooLarge(n, "metadata records (one for each topic, partition and configuration)")
}

// configLayers stacks a resource's overrides on the dynamic and static config of env's broker.
func configLayers(im *metadata.Image, env Env, overrides map[string]string) config.Layers {
	return config.Layers{
		Resource: overrides,
		Broker:   im.Config(brokerResource(env.Config.NodeID)),
		Default:  im.Config(metadata.Resource{Type: staterecord.BrokerResource}),
		Static:   env.Static,
	}
}

// TopicConfig returns the config layers of a topic on env's broker, for config.ResolveTopic.
func TopicConfig(im *metadata.Image, topic string, env Env) config.Layers {
	return configLayers(im, env, im.Config(metadata.Resource{Type: staterecord.TopicResource, Name: topic}))
}

// GroupConfig returns the config layers of a group on env's broker, for config.ResolveGroup.
func GroupConfig(im *metadata.Image, group string, env Env) config.Layers {
	return configLayers(im, env, im.Config(metadata.Resource{Type: staterecord.GroupResource, Name: group}))
}

// BrokerConfig returns the static and dynamic config layers of env's broker.
func BrokerConfig(im *metadata.Image, env Env) config.Layers {
	return configLayers(im, env, nil /* overrides */)
}

func brokerResource(id ident.BrokerID) metadata.Resource {
	return metadata.Resource{Type: staterecord.BrokerResource, Name: strconv.Itoa(int(id))}
}
