package tier

import (
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// IsGarbage reports whether the object of s is not in the remote log and can never be added to it.
// Only the fields of s that form its object key are used: the offsets Base and End, the leader
// epoch of the upload, and Nonce.
//
// remote and leaderEpoch must come from one committed image, which may be old. No clock is needed:
// the controller accepts a segment only in the leader epoch of its upload and only at or above the
// end of the remote log, and that end never decreases during an epoch.
func IsGarbage(remote *metadata.RemoteLog, leaderEpoch ident.LeaderEpoch, s metadata.RemoteSegment) bool {
	if remote.HasObject(s) {
		return false
	}
	return s.Epoch < leaderEpoch || (s.Epoch == leaderEpoch && s.Base < remote.End())
}
