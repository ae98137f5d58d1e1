package metadata

// StreamsVersionFeature enables streams groups from level 1 (KIP-1071).
const StreamsVersionFeature = "streams.version"

// StreamsGroupsEnabled reports whether the requests of streams groups are served (C-21). If they
// are, every registered broker supports them. Disabling them keeps the groups and their offsets.
func (im *Image) StreamsGroupsEnabled() bool { return im.Feature(StreamsVersionFeature) > 0 }
