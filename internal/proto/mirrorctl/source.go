package mirrorctl

import (
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Selection holds the patterns of a mirror, in a request to a source that is Moldau.
type Selection struct {
	Topics     []string `json:"topics,omitempty"`
	Groups     []string `json:"groups,omitempty"`
	WithCopies bool     `json:"withCopies,omitempty"` // asks for Source.Copies
}

// Source describes the selected topics of a source.
type Source struct {
	Epochs map[ident.TopicID][]ident.LeaderEpoch `json:"epochs,omitempty"` // by partition
	// Copies has the topics that the source itself copies or has copied from another cluster.
	Copies map[string]wire.MirrorCopy `json:"copies,omitempty"`
}

// Snapshot is the response to a request for a snapshot.
type Snapshot struct {
	Compressed []byte `json:"-"` // a failover.Snapshot, from Compress
}

// MarshalJSON implements json.Marshaler. The releases of format version 1 expect the snapshot in the JSON,
// and would take an empty object for a snapshot without topics and groups. They fail on this one, and
// quote the topic ID in their status.
func (*Snapshot) MarshalJSON() ([]byte, error) {
	return []byte(`{"topics":{"":{"topicId":"the source has a later release; upgrade this cluster"}}}`), nil
}

// Payload returns the bytes that travel outside the JSON.
func (s *Snapshot) Payload() *[]byte { return &s.Compressed }

// SchemasRequest asks for the schema registry of a source.
type SchemasRequest struct {
	Digest []byte `json:"digest"` // of the export that the mirror has
}

// Schemas is the response to a SchemasRequest.
type Schemas struct {
	ClusterID string `json:"clusterId"`
	Export    []byte `json:"-"` // a registry.Export, from Compress; empty if it still has the digest
}

// Payload returns the bytes that travel outside the JSON.
func (s *Schemas) Payload() *[]byte { return &s.Export }
