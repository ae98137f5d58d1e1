package api

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/wire"
)

// accessRegistry serves the private request with which another node has the active controller change
// the schema registry, or asks how far the metadata is committed.
func accessRegistry(h *Handlers, c *server.Call) server.Pending {
	var req cluster.RegistryRequest
	if err := wire.UnmarshalStrict(c.Body, &req); err != nil {
		return server.CloseConnection(err)
	}
	var resp cluster.RegistryResponse
	ready := make(chan struct{})
	h.ServeRegistry(req, h.Env.ClusterClock().Now(), func(r cluster.RegistryResponse) {
		resp = r
		close(ready)
	})
	return server.Later(ready, func(r *server.Reply) {
		encoded, _ := json.Marshal(resp) // strings and integers always encode
		r.CountErrorCode(resp.Code)
		r.Buf = append(r.Buf, encoded...)
	}, nil /* cancel */)
}

// schemaWaitMin is added to the timeout of a Produce request, which may be 0, while it waits for
// this node to learn the latest schemas.
const schemaWaitMin = time.Second

// validateBatch checks the records for one partition, and their schema IDs if the topic asks for it.
func (p *produceOp) validateBatch(
	topic *metadata.Topic, settings *partition.Settings, records []byte, now moldau.Timestamp,
) (record.Batch, *record.Rejection) {
	if !settings.Schemas.Keys && !settings.Schemas.Values {
		return record.Validate(records, now, p.version, &settings.Checks)
	}
	validator := registry.NewValidator(p.handlers.Registry.Local().Registry(), topic.Name, settings.Schemas)
	checks := settings.Checks
	// The validator checks the schema IDs while Validate walks over the records.
	checks.Inspector = validator
	batch, rejection := record.Validate(records, now, p.version, &checks)
	if rejection == nil || !validator.FoundUnknownID() || p.hasCurrentSchemas {
		return batch, rejection
	}

	// The producer may have registered the schema a moment ago, through another node.
	clock := p.handlers.Env.Clock
	timeout := max(p.deadline.Add(schemaWaitMin).Sub(clock.Now()), 0)
	connectionClosed := p.call.PrepareToBlock()
	ctx, cancel := env.WithTimeout(server.ContextUntil(connectionClosed), clock, timeout)
	defer cancel()
	// Current waits until this node has all schemas that the controller has committed.
	if _, err := p.handlers.Registry.Current(ctx); err != nil {
		return nil, &record.Rejection{
			Code:    errcode.NotEnoughReplicas, // every client retries it
			Message: fmt.Sprintf("the schema IDs cannot be checked now: %v", err),
		}
	}
	p.hasCurrentSchemas = true // the request waits only once
	return p.validateBatch(topic, settings, records, now)
}
