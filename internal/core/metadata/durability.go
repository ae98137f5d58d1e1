package metadata

import "github.com/moldau/moldau/internal/proto/wire"

// IsDurableByDefault reports whether topics without a flush.messages sync every append, and whether the brokers
// use journals. A cluster that the previous release can still run does neither.
func (im *Image) IsDurableByDefault() bool {
	return im.Feature(wire.MoldauVersionFeature) >= wire.MoldauVersionSecond
}
