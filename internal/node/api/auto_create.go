package api

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// autoCreateTopics creates topics for the caller of a Metadata request. It returns the error codes
// of those that the controller rejected.
func (b *Broker) autoCreateTopics(ctx context.Context, c *server.Call, names []string) map[string]errcode.Code {
	codes := make(map[string]errcode.Code)
	for _, t := range b.createWithDefaults(ctx, c, names) {
		codes[t.Topic] = errcode.Code(t.ErrorCode)
	}
	return codes
}

// createInternalTopic creates a coordinator's topic, for which the client needs no permission.
func (b *Broker) createInternalTopic(ctx context.Context, name string) {
	for _, t := range b.createWithDefaults(ctx, nil, []string{name}) {
		if b.internalTopicWarnings.due(name, b.Env.Clock.Now()) {
			b.Logger.Error("failed to create internal topic",
				"topic", name, "code", errcode.Code(t.ErrorCode).String(), "reason", *t.ErrorMessage)
		}
	}
}

// createWithDefaults asks the controller to create topics on behalf of c, or of this node if c is
// nil, and waits until they are usable here. It returns the topics that the controller rejected. A
// topic can also remain missing for a transient reason, and the client then asks again.
func (b *Broker) createWithDefaults(
	ctx context.Context, c *server.Call, names []string,
) (rejected []kmsg.CreateTopicsResponseTopic) {
	if !b.ControllerClient.HasController() {
		return nil // waiting would withhold the rest of the response, which needs no controller
	}
	deadline := b.Env.Clock.Now().Add(maxNewLogWait)
	ctx, cancel := env.WithTimeout(ctx, b.Env.Clock, maxNewLogWait)
	defer cancel()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version = wire.CreateTopics.Apache().Max
	for _, name := range names {
		req.Topics = append(req.Topics, b.autoTopic(name))
	}
	resp := b.sendEnvelope(ctx, b.newEnvelope(c, req), req).(*kmsg.CreateTopicsResponse)
	b.awaitLogsLoaded(names, deadline, ctx.Done())
	for _, t := range resp.Topics {
		switch errcode.Code(t.ErrorCode) {
		case errcode.None, errcode.TopicAlreadyExists, errcode.RequestTimedOut, errcode.KafkaStorageError,
			errcode.ThrottlingQuotaExceeded:
		default:
			rejected = append(rejected, t)
		}
	}
	return rejected
}

// autoTopic returns the CreateTopics entry of an automatically created topic. A default that is set
// explicitly on this broker takes precedence over the controller's.
func (b *Broker) autoTopic(name string) kmsg.CreateTopicsRequestTopic {
	t := controller.AutoTopic(b.Metadata.Image(), name, b.controllerEnv())
	if _, set := b.Config.Static["num.partitions"]; set && t.NumPartitions == -1 {
		t.NumPartitions = b.Config.Broker.NumPartitions
	}
	if _, set := b.Config.Static["default.replication.factor"]; set && t.ReplicationFactor == -1 {
		t.ReplicationFactor = int16(b.Config.Broker.DefaultReplicationFactor)
	}
	return t
}
