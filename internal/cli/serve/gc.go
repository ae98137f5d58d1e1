package serve

// The heap may grow by between gcPercentMin and gcPercentMax percent before the next collection.
const (
	gcPercentMin, gcPercentMax = 25, 200
	// gcHeadroomBytes is the growth that the heap is allowed however few pointers it has, up to
	// gcPercentMax.
	gcHeadroomBytes = 8 << 20
)

// gcPercent returns GOGC for a live heap of which scannableBytes contain pointers. Rare collections
// save CPU, and the broker's heap is usually small compared with the page cache. Only the scannable
// part makes a collection expensive, though. Buffers, such as those that crypto/tls keeps for every
// connection, therefore earn less headroom.
func gcPercent(liveBytes, scannableBytes uint64) int {
	headroom := max(scannableBytes*gcPercentMax/100, gcHeadroomBytes)
	return int(min(max(100*headroom/max(liveBytes, 1), gcPercentMin), gcPercentMax))
}
