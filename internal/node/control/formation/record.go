package formation

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	recordFile     = "formation.json"
	recordBytesMax = 1 << 20
)

// record is the content of formation.json, in which a node stores how it came to its cluster. Until
// the node has a cluster, only Directory is stored, and after a restore from a backup also
// Founders.
type record struct {
	Directory ident.DirectoryID   `json:"directory_id"` // of the node's replica of the metadata log
	ClusterID string              `json:"cluster_id,omitempty"`
	NodeID    ident.BrokerID      `json:"node_id"`
	Endpoints ident.Endpoints     `json:"endpoints,omitempty"` // that the node advertised at its last start
	Founders  []formation.Replica `json:"founders,omitempty"`  // the initial voters
	Seeds     []string            `json:"seeds,omitempty"`     // the configured addresses when it got its cluster
	Peers     []string            `json:"peers,omitempty"`     // addresses of the voters that it then knew
	Promotion formation.Promotion `json:"promotion,omitempty"` // whether it still asks to become a voter
	// NeverConfiguredAsVoter is set while the configuration has never named the node as a voter.
	NeverConfiguredAsVoter bool `json:"unlisted,omitempty"`

	// Recovery describes the latest time that an operator made one node the only voter, because the
	// quorum had lost its majority. Each recovery begins a new generation of the cluster.
	Recovery *formation.Recovery `json:"recovery,omitempty"`
	// Unfinished is set while a recovery on this node rewrites the metadata log.
	Unfinished bool `json:"unfinished,omitempty"`
	// SupersededBy is a later generation of the cluster, begun by a recovery without this node,
	// that the node has met. The node then never uses its log again.
	SupersededBy int `json:"superseded_by,omitempty"`
}

// WriteRestored prepares the metadata log directory dir of a node that was restored from a backup.
// self is the node's directory ID. The node will accept only nodes that name the same founder, which
// excludes those of the original cluster and of other restores.
func WriteRestored(fsys env.FS, dir string, self ident.DirectoryID, founder formation.Replica) error {
	return writeRecord(fsys, dir, record{Directory: self, Founders: []formation.Replica{founder}})
}

// readRecord returns the zero record if the file does not exist.
func readRecord(fsys env.FS, dir string) (r record, err error) {
	path := filepath.Join(dir, recordFile)
	b, err := env.ReadFile(fsys, path, recordBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &r)
	}
	if err == nil {
		err = r.readAddresses(b)
	}
	if err == nil && r.Directory.IsZero() {
		err = errors.New("directory_id is missing")
	}
	if err != nil {
		return r, fmt.Errorf("cannot read %s: %w; restore the file, "+
			"or move %s elsewhere to fetch the metadata from the other nodes", path, err, dir)
	}
	return r, nil
}

// readAddresses fills in the endpoints of a file of format version 1, which has one address in their place.
func (r *record) readAddresses(encoded []byte) error {
	type node struct{ Address ident.Endpoints }
	var old struct {
		node
		Founders []node
		Recovery struct {
			FormerVoters []node `json:"former_voters"`
		}
	}
	if err := json.Unmarshal(encoded, &old); err != nil {
		return err
	}
	fill := func(replicas []formation.Replica, from []node) {
		for i := range min(len(replicas), len(from)) {
			replicas[i].Endpoints = cmp.Or(replicas[i].Endpoints, from[i].Address)
		}
	}
	r.Endpoints = cmp.Or(r.Endpoints, old.Address)
	fill(r.Founders, old.Founders)
	if r.Recovery != nil {
		fill(r.Recovery.FormerVoters, old.Recovery.FormerVoters)
	}
	return nil
}

// writeRecord replaces the file durably, and creates dir if necessary.
func writeRecord(fsys env.FS, dir string, r record) error {
	b, err := json.MarshalIndent(r, "", "  ")
	if err == nil {
		err = fsys.MkdirAll(dir)
	}
	if err == nil {
		err = fsys.SyncDir(filepath.Dir(dir))
	}
	if err == nil {
		err = env.WriteFile(fsys, dir, recordFile, append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("cannot write %s: %w", filepath.Join(dir, recordFile), err)
	}
	return nil
}
