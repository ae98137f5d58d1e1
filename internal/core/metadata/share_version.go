package metadata

// ShareVersionFeature enables share groups from level 1 (KIP-932). Kafka adds dead-letter topics at
// level 2 (KIP-1191). Here they work at both levels, so that a downgrade discards no record.
const ShareVersionFeature = "share.version"

// ShareGroupsEnabled reports whether the requests of share groups are served (C-21). If they are,
// every registered broker supports them. Disabling them keeps the groups and their delivery state.
func (im *Image) ShareGroupsEnabled() bool { return im.Feature(ShareVersionFeature) > 0 }
