package apply

import (
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/must"
)

const (
	// historyKey is the cluster config that holds the fingerprints of the manifests that nodes have applied
	// at startup, oldest first. It is no known key, so brokers of every release store it and hide its value.
	historyKey = "moldau.apply.history"
	// historyMax keeps the value well below the 32 KiB that a config may have.
	historyMax       = 500
	fingerprintBytes = 12 // the length of a fingerprint, before base64
)

// A history tells whether a cluster has had a manifest, which is the content of a set of files,
// applied at startup. A node may restart at any time with an old file. Applying that again would
// bring back revoked ACLs, old passwords and deleted topics.
type history struct {
	node        Node   // the broker that applies the manifest
	fingerprint string // of the manifest
}

func newHistory(node Node, manifest *Manifest) history {
	// The digest is a hash of the files and of their passwords, so it is salted and stretched like
	// a SCRAM credential.
	salt := []byte(historyKey + node.ClusterID)
	key, err := pbkdf2.Key(sha256.New, string(manifest.digest), salt, admin.IterationsMin, sha256.Size)
	must.True(err == nil, "the lengths of the key and of the salt are valid")
	return history{node: node, fingerprint: base64.RawURLEncoding.EncodeToString(key[:fingerprintBytes])}
}

func (h history) fingerprints() []string { return strings.Fields(h.node.ClusterConfig(historyKey)) }

func (h history) hasManifest() bool { return slices.Contains(h.fingerprints(), h.fingerprint) }

// addManifest adds the fingerprint to the history. It may overwrite what a node with another
// manifest adds at the same moment. That manifest is then applied once more.
func (h history) addManifest(ctx context.Context) error {
	all := h.fingerprints()
	if slices.Contains(all, h.fingerprint) {
		return nil
	}
	all = append(all, h.fingerprint)
	newest := all[max(0, len(all)-historyMax):]
	update := configUpdate{
		resource: clusterResource,
		set:      []setting{{key: historyKey, value: strings.Join(newest, " ")}},
	}
	if err := h.node.Cluster.updateConfigs(ctx, []configUpdate{update}, false /* validateOnly */)[0]; err != nil {
		return fmt.Errorf("record that the file is applied: %w", err)
	}
	return nil
}
